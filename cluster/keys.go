package cluster

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftlog"
	"github.com/waxwing-mq/waxwing/cluster/internal/raftnode"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// CheckKeys returns an error that wraps keyring.ErrNoKey if a data folder needs a key that the ring lacks. It changes
// nothing, and reports no other fault. Call it before anything else reads the folder.
func CheckKeys(dir string, keys *keyring.Ring) error {
	if _, _, err := storage.ReadHead(filepath.Join(dir, datadir.StoreFolder), keys); errors.Is(err, keyring.ErrNoKey) {
		return err
	}
	return raftlog.CheckKeys(filepath.Join(dir, datadir.RaftFolder), keys)
}

// Keys lists the encryption keys that this node is given, the current one first, and then others that its files need.
// It is empty if encryption plays no part.
func (r *Replica) Keys() (list []protocol.KeyInfo) {
	given := r.options.Log.Keys().IDs()
	if len(given) == 0 {
		return nil
	}

	segments := r.options.Log.KeysInUse()
	log := r.log.KeysInUse()
	used := slices.AppendSeq(slices.Clone(log), maps.Keys(segments))
	slices.SortFunc(used, func(a, b keyring.ID) int { return slices.Compare(a[:], b[:]) })
	used = slices.DeleteFunc(slices.Compact(used), func(id keyring.ID) bool { return slices.Contains(given, id) })

	for i, id := range slices.Concat(given, used) {
		k := protocol.KeyInfo{ID: id.String(), Given: i < len(given), Current: i == 0, Segments: segments[id],
			RaftLog: slices.Contains(log, id)}
		k.Needed = k.Current || k.Segments > 0 || k.RaftLog
		list = append(list, k)
	}
	return list
}

// oldKeys counts the keys besides the current one that this node's files need. removed lists the needed keys that are
// no longer configured; the node could not restart without them.
func (r *Replica) oldKeys() (old int, removed []string) {
	for _, k := range r.Keys() {
		if k.Needed && !k.Current {
			old++
		}
		if !k.Given && k.ID != (keyring.ID{}).String() {
			removed = append(removed, k.ID)
		}
	}
	return old, removed
}

// featureEncrypted in a hello says that the node encrypts its data folder.
const featureEncrypted = "encrypted"

var errKeyless = errors.New("the leader encrypts its data, and this node has no key, so it takes no record; give it " +
	"the same encryption.key_file or encryption.key_command")

// Encrypts reports whether this node encrypts what it writes to its data folder.
func (r *Replica) Encrypts() bool { return r.options.Log.Keys().Current() != (keyring.ID{}) }

func (r *Replica) features() []string {
	if !r.Encrypts() {
		return nil
	}
	return []string{featureEncrypted}
}

// checkHello extends Directory.CheckHello: a node without any key refuses raft links from a node that encrypts, because
// it would store the records in the clear. A voter that already has a log is exempt. Otherwise no cluster could turn
// encryption on node by node.
func (r *Replica) checkHello(h *protocol.PeerHello) error {
	if err := r.network.directory.CheckHello(h); err != nil || h.Purpose != protocol.PeerRaft {
		return err
	}

	serves := raftnode.Contains(r.node.Voters(), r.options.NodeID) && r.node.Raft().LastIndex() > 1
	keyless := !serves && len(r.options.Log.Keys().IDs()) == 0 && slices.Contains(h.Features, featureEncrypted)
	r.network.keyless.Store(keyless)
	if keyless {
		return errKeyless
	}
	return nil
}

// lacksKey returns why checkHello refuses the leader, or nil.
func (r *Replica) lacksKey() error {
	if r.network.keyless.Load() {
		return errKeyless
	}
	return nil
}
