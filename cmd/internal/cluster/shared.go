package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
)

// sharedSettings are the settings that a new node takes from the voters.
type sharedSettings struct {
	config.Shared          // empty if no voter reports any
	from          string   // the voter that has them
	differing     []string // the keys in which another voter differs
}

// sharedSettingsOf returns the settings that most voters have. They all come from one voter, because a mixture might
// be invalid. In a tie the longer list wins, because a setting is more often forgotten than added by mistake.
func sharedSettingsOf(members []admin.MemberInfo) sharedSettings {
	var voters []sharedSettings
	for _, m := range members {
		if shared := config.ParseShared(m.Settings); m.Voter && len(shared) > 0 {
			voters = append(voters, sharedSettings{Shared: shared, from: m.ID})
		}
	}
	if len(voters) == 0 {
		return sharedSettings{}
	}

	alike := func(s sharedSettings) (count int) {
		for _, other := range voters {
			if maps.Equal(s.Shared, other.Shared) {
				count++
			}
		}
		return count
	}
	chosen := slices.MaxFunc(voters, func(a, b sharedSettings) int {
		return cmp.Or(cmp.Compare(alike(a), alike(b)), cmp.Compare(len(a.forFile()), len(b.forFile())))
	})

	for _, other := range voters {
		for _, key := range slices.Concat(chosen.Keys(), other.Keys()) {
			if other.Shared[key] != chosen.Shared[key] && !slices.Contains(chosen.differing, key) {
				chosen.differing = append(chosen.differing, key)
			}
		}
	}
	return chosen
}

// port returns the port of listen.client or listen.peer. Every member needs those two at known numbers.
func (s *sharedSettings) port(key, standard string) string {
	port := strings.TrimPrefix(s.Text(key), ":")
	if port == "" || port == "0" {
		return standard
	}
	return port
}

func (s *sharedSettings) clientPort() string { return s.port("listen.client", cli.ClientPort) }
func (s *sharedSettings) peerPort() string   { return s.port("listen.peer", cli.PeerPort) }

// forFile returns the settings that get lines of their own in a new waxwing.yaml.
func (s *sharedSettings) forFile() config.Shared {
	defaults := config.Default()
	standard := config.ParseShared(defaults.SharedSettings(defaults))

	// The keys that have their default are left out, so that the operator can add them later.
	written := maps.Clone(s.Shared)
	maps.DeleteFunc(written, func(key, value string) bool { return value == standard[key] || value == config.Withheld })

	if s.clientPort() == cli.ClientPort {
		delete(written, "listen.client")
	}
	if s.peerPort() == cli.PeerPort {
		delete(written, "listen.peer")
	}

	delete(written, "issuer.hosts") // It is in the section issuer, which only a voter has in this form.
	return written
}

// fileKeys are the shared settings that name a file, with what the operator must put there.
var fileKeys = map[string]string{
	"encryption.key_file": "the secret encryption keys of the other nodes",
	"tls.server_key":      "the secret key of tls.server_cert",
	"tls.server_cert":     "a certificate for the new host",
	"tls.crl":             "the revocation lists",
}

// advice says what the new node has got, and what the operator must still do before it starts.
func (s *sharedSettings) advice() (lines []string) {
	add := func(format string, values ...any) { lines = append(lines, fmt.Sprintf(format, values...)) }

	if len(s.Shared) == 0 {
		add("warning: no voter has reported its settings; add those that the nodes share to the new waxwing.yaml, " +
			"such as listen.kafka, archive and encryption")
	}
	if written := s.forFile(); len(written) > 0 {
		add("the new waxwing.yaml has these settings of node %s: %s", s.from, strings.Join(written.Keys(), ", "))
	}
	if len(s.differing) > 0 {
		add("warning: the voters differ in %s; the new node follows node %s", strings.Join(s.differing, ", "), s.from)
	}

	for _, key := range s.Keys() {
		switch {
		case s.Shared[key] == config.Withheld:
			add("warning: node %s has %s, which is not copied; add it to the new waxwing.yaml", s.from, key)
		case fileKeys[key] != "":
			add("bring the file %s to the new host (%s): %s", s.Text(key), key, fileKeys[key])
		}
	}

	archive := s.Text("archive.url")
	if folder, ok := strings.CutPrefix(archive, "file://"); ok {
		add("mount the archive directory %s on the new host", folder)
	} else if archive != "" {
		add("bring the secret credentials for %s to the new host, unless its IAM role gives access", archive)
	}
	return lines
}
