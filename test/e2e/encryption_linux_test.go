package e2e

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func newDataKey() string {
	key := make([]byte, 32)
	rand.Read(key)
	return base64.StdEncoding.EncodeToString(key)
}

// encrypted is a cluster whose records can be recognised in files.
type encrypted struct {
	*smallDisks
	secrets secrets
	records int
}

func (e *encrypted) must(_ any, err error) {
	e.t.Helper()
	if err != nil {
		e.t.Fatal(err)
	}
}

// writeKeys replaces a file of keys.
func (e *encrypted) writeKeys(name string, keys ...string) {
	e.must(nil, os.WriteFile(e.path("new"), []byte(strings.Join(keys, "\n")), 0o600))
	e.must(nil, os.Rename(e.path("new"), e.path(name)))
}

// publish fills more than a segment of a new topic.
func (e *encrypted) publish() {
	text := func(what string) string {
		word := strings.ToLower(rand.Text() + rand.Text())[:32]
		e.secrets[fmt.Sprint(what, e.records)] = append(make([]byte, 100), word...)
		return word
	}

	name, r := "s."+text("topic"), client.Record{Key: []byte(text("key")),
		Headers: []client.Header{{Name: "h", Value: []byte(text("header"))}},
		Body:    append([]byte(text("body")), make([]byte, 400<<10)...)}
	for range 4 {
		e.must(e.c.Publish(e.t.Context(), name, r))
		e.records++
	}
}

func (e *encrypted) node(id string) *client.Client {
	return e.dial("orders", func(o *client.Options) { o.Servers = []string{e.Address(id).Client} })
}

// awaitKey waits until each node has a new current key and needs no other, and returns its ID.
func (e *encrypted) awaitKey(old string) (id string) {
	e.t.Helper()
	for _, node := range e.IDs {
		c := e.node(node)
		poll.Until(e.t, "a new key on "+node, 100*time.Millisecond, poll.Timeout, func() error {
			info, err := admin.New(c).Storage().Status(e.t.Context())
			if err != nil {
				return err
			}

			keys := slices.DeleteFunc(info.Keys, func(k admin.KeyInfo) bool { return !k.Needed })
			if len(keys) != 1 || keys[0].ID == old {
				return fmt.Errorf("it needs the keys %+v", keys)
			}

			id = keys[0].ID
			return nil
		})
	}

	return id
}

// readable returns the secrets in a data folder, except in the audit log.
func (e *encrypted) readable(dir string) (found []string) {
	entries, err := os.ReadDir(e.path(dir))
	e.must(nil, err)
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), "audit") {
			found = append(found, e.secrets.in(e.t, filepath.Join(e.path(dir), entry.Name()))...)
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// fingerprint describes every file of a folder.
func (e *encrypted) fingerprint(dir string) [sha256.Size]byte {
	var all []byte
	e.must(nil, filepath.Walk(e.path(dir), func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			all = fmt.Append(all, path, info.Size(), info.ModTime())
		}
		return err
	}))
	return sha256.Sum256(all)
}

// TestEncryption follows docs/operations/encryption.md: it turns encryption on in a running cluster, changes the key,
// and turns it off on one node.
func TestEncryption(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	s := &encrypted{smallDisks: &smallDisks{brokerProcess: newThreeNodes(t).brokerProcess}, secrets: secrets{}}
	settings := map[string]string{"storage.segment_bytes": "1048576"}
	s.Set(settings)
	s.Start(s.IDs...)
	s.c = s.dial("orders")
	s.publish()
	s.awaitCaughtUp(s.IDs...)
	if found := s.readable("data-n1"); !slices.Equal(found, slices.Sorted(maps.Keys(s.secrets))) {
		t.Fatalf("the test finds only these secrets without encryption: %q", found)
	}

	first, second := newDataKey(), newDataKey()
	s.writeKeys("keys", first)
	settings["encryption.key_file"] = s.path("keys")
	s.Set(settings)
	s.must(nil, s.Process("n1").Signal(syscall.SIGHUP))
	s.awaitMember("n1", "its key", func(m *admin.MemberInfo) bool { return len(m.Keys) > 0 })
	problems, statusErr := s.program("orders", nil, "cluster", "status", "--wide")
	if !strings.Contains(problems, "problem: node n2 lacks the") {
		t.Errorf("cluster status: %v\n%s", statusErr, problems)
	}
	join := []string{"cluster", "join", "n2@" + s.Address("n2").Peer, "--wait"}
	if words, err := s.program("orders", nil, join...); !strings.Contains(words, "n2 stores its data unencrypted") {
		t.Errorf("cluster join: %v\n%s", err, words)
	}
	s.must(nil, errors.Join(s.Process("n2").Signal(syscall.SIGHUP), s.Process("n3").Signal(syscall.SIGHUP)))
	firstID := s.awaitKey("")
	s.publish()
	s.awaitCaughtUp(s.IDs...)
	for _, id := range s.IDs {
		if found := s.readable("data-" + id); len(found) > 0 {
			t.Errorf("%s has %q", id, found)
		}
	}

	s.Kill("n3")
	s.writeKeys("wrong", second)
	before, dir := s.fingerprint("data-n3"), s.path("data-n3")
	for _, command := range [][]string{s.ServeArgs("n3"), {"storage", "verify", dir},
		{"cluster", "recover", "--dry-run", "--data-dir", dir},
		{"storage", "skip-entry", "--data-dir", dir, "--index", "1"},
		{"policy", "reset", "--yes", "--data-dir", dir, "--node-id", "n3", "-f", "policy.yaml"}} {
		words, err := s.program("orders", nil, append(command, "--encryption-key-file", "wrong")...)
		if err == nil || !strings.Contains(words, "needs the key "+firstID) || strings.Contains(words, "corrupt") {
			t.Errorf("%v with a wrong key: %v\n%s", command, err, words)
		}
		if command[0] == "serve" && exitCodeOf(err) != cmdtest.ExitConfig {
			t.Errorf("serve with a wrong key: %v", err)
		}
		if s.fingerprint("data-n3") != before {
			t.Fatalf("%v with a wrong key has changed the folder", command)
		}
	}
	env := []string{"WAXWING_ENCRYPTION_KEY_COMMAND=cat,keys"}
	s.must(s.program("orders", env, "storage", "verify", dir))
	s.must(s.program("orders", env, "cluster", "recover", "--dry-run", "--data-dir", dir))

	s.writeKeys("keys", second, first) // n3 finds this at its start
	s.publish()
	s.Start("n3")
	s.awaitKey(firstID)
	if words, err := s.program("orders", nil, "storage", "status"); !strings.Contains(words, firstID+": not needed") {
		t.Errorf("storage status: %v\n%s", err, words)
	}
	words, err := s.program("orders", nil, "snapshot", "save", "backup")
	if err == nil || !strings.Contains(words, "--allow-plaintext") {
		t.Errorf("a snapshot without a recipient: %v\n%s", err, words)
	}
	s.must(s.program("orders", nil, "snapshot", "save", "backup", "--allow-plaintext"))
	s.must(s.program("orders", env, "snapshot", "restore", "backup", "--data-dir", "restored", "--node-id", "n1"))
	if found := s.readable("restored"); len(found) > 0 {
		t.Errorf("a restored folder has %q", found)
	}

	for _, id := range s.IDs {
		s.Kill(id)
	}
	s.writeKeys("keys", second)
	settings["encryption.key_file"], settings["encryption.key_command"] = "", "cat,"+s.path("keys")
	s.Set(settings)
	s.Spawn("n1")
	s.Process("n1").AwaitLog("no leader")
	s.writeKeys("keys", second, "none")
	s.must(nil, s.Process("n1").Signal(syscall.SIGHUP)) // while it waits for the others
	s.Process("n1").AwaitLog(" none]")
	s.Start("n2", "n3")
	s.Await("n1")
	for _, id := range s.IDs {
		got := 0
		s.must(nil, s.node(id).SubscribeFunc(t.Context(), client.SubscribeOptions{Topics: []string{"s.*"},
			From: client.Earliest(), StopAtEnd: true}, func(*client.Message) error { got++; return nil }))
		if found := s.readable("data-" + id); got != s.records || len(found) > 0 {
			t.Errorf("%s serves %d of %d records, and has %q", id, got, s.records, found)
		}
	}

	s.writeKeys("keys", "none", second)
	s.must(nil, s.Process("n1").Signal(syscall.SIGHUP))
	s.awaitMember("n1", "no key", func(m *admin.MemberInfo) bool { return len(m.Keys) > 0 && m.Keys[0] == "none" })
	s.must(s.program("orders", nil, "storage", "erase")) // it waits for the rewrite
	s.Kill("n1")
	s.must(s.program("orders", nil, "storage", "verify", s.path("data-n1")))
}
