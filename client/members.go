package client

import (
	"encoding/json"
	"errors"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"sync"

	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/protocol"
)

// MemberCache holds the addresses that a client has learned from its cluster; see Options.MemberCache. The zero value
// keeps them in memory. It is safe for concurrent use. Use a cache, and its file, only with one list of Servers.
type MemberCache struct {
	// File keeps the addresses for the next run of the program. It is only a cache: a file that cannot be read counts
	// as empty, and a failed write is logged. Default: no file.
	File string

	// mu is held while the file is written, so that the latest list is written last.
	mu     sync.Mutex
	loaded bool       // Guarded by mu.
	list   memberList // Guarded by mu. Its slice is never changed.
}

// memberList has those voters of one cluster that are not in Options.Servers.
type memberList struct {
	Cluster   string   `json:"cluster"`
	Addresses []string `json:"addresses"`
}

func newMemberList(said *protocol.Members, configured []string) memberList {
	list := memberList{Cluster: said.Cluster}
	for _, address := range said.Addresses {
		host, _, _ := net.SplitHostPort(address)
		if host != "" && !slices.Contains(configured, address) {
			list.Addresses = append(list.Addresses, address)
		}
	}
	return list
}

// shuffled returns a copy in random order, so that the clients of a lost node spread over the others.
func (l memberList) shuffled() memberList {
	addresses := slices.Clone(l.Addresses)
	rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
	return memberList{l.Cluster, addresses}
}

func (m *MemberCache) get() memberList {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.loadLocked()
	return m.list
}

func (m *MemberCache) loadLocked() {
	if m.loaded || m.File == "" {
		return
	}
	m.loaded = true

	text, err := safefile.ReadFile(m.File)
	if err != nil {
		return
	}

	var list memberList
	err = json.Unmarshal(text, &list)
	if err == nil && list.Cluster != "" && len(list.Addresses) <= protocol.MemberAddressesMax {
		m.list = list
	}
}

// update takes what a node has said about its cluster. A list replaces the last one. A node may have none to offer,
// and then only the list of another cluster is dropped.
func (m *MemberCache) update(said *protocol.Members, configured []string) error {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.loadLocked()
	old := m.list
	if said.Cluster == old.Cluster && len(said.Addresses) == 0 {
		return nil
	}

	m.list = newMemberList(said, configured)

	sameAddresses := slices.Equal(old.Addresses, m.list.Addresses)
	if m.File == "" || sameAddresses && (old.Cluster == said.Cluster || len(old.Addresses) == 0) {
		return nil
	}

	err := m.saveLocked()
	if err != nil && old.Cluster != said.Cluster {
		_ = safefile.Remove(m.File) // Even on a full disk, the file must not lead the next run to the old cluster.
	}
	return err
}

// saveLocked replaces the file. Several processes may do so at once, so each writes a temporary file of its own.
func (m *MemberCache) saveLocked() error {
	dir := filepath.Dir(m.File)
	if err := safefile.MkdirAll(dir, 0o700); err != nil {
		return err
	}

	f, err := safefile.CreateTemp(dir, ".members-*")
	if err != nil {
		return err
	}
	defer safefile.Remove(f.Name())

	// The owner of the folder must be able to read a file that root has written.
	err = errors.Join(json.NewEncoder(f).Encode(m.list), f.Chmod(0o644), f.Close())
	if err != nil {
		return err
	}
	return safefile.Rename(f.Name(), m.File)
}

// learn remembers what a node has said about its cluster.
func (o *Options) learn(said *protocol.Members) {
	if o.DisableDiscovery || said.Cluster == "" {
		return
	}

	err := o.MemberCache.update(said, o.Servers)
	if err != nil && o.Logger != nil {
		o.Logger.Info("the addresses of the members are not saved for the next run", "error", err)
	}
}

// learned returns the learned addresses in random order.
func (o *Options) learned() memberList {
	if o.DisableDiscovery {
		return memberList{}
	}

	return o.MemberCache.get().shuffled()
}

// onMembers handles a list that has come over s. Only the main session speaks for the cluster that the client uses.
func (s *session) onMembers(m *protocol.Members) {
	isMain := !s.publishOnly && !s.retired.Load()

	// A cluster that was fenced sends a list only after the fence is undone.
	fenced := s.welcome.ReplacedBy != "" && len(m.Addresses) == 0
	if isMain && !fenced && m.Cluster == s.welcome.Cluster {
		s.client.opts.learn(m)
	}
}

// renewalOptions returns the options with which the client renews its certificate. They have a copy of the learned
// addresses, because a renewal may reach another cluster than the main session, and must not replace its list.
func (c *Client) renewalOptions() Options {
	o := c.opts
	o.MemberCache = &MemberCache{list: o.learned()}
	return o
}
