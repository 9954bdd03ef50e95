package e2e

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// keepsSession returns a TLS config that keeps sessions and uses the host name that all nodes share.
func (n *threeNodes) keepsSession(name string) *tls.Config {
	n.t.Helper()
	n.issue(ca.Request{Name: name})
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(n.Authority.RootsPEM())
	return &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: roots, ServerName: "localhost",
		NextProtos: []string{identity.ALPNClient}, Certificates: []tls.Certificate{*n.certificate(name)},
		ClientSessionCache: tls.NewLRUClientSessionCache(1)}
}

// visit connects to a node and returns whether the session was resumed. Both ends must agree.
func (n *threeNodes) visit(node string, conf *tls.Config) (resumed bool, err error) {
	c, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Minute}, "tcp", n.Address(node).Client, conf)
	if err != nil {
		return false, err
	}
	defer c.Close()

	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		return false, err
	}

	hello := protocol.Hello{Versions: []uint64{protocol.Version}}
	if _, err := c.Write(protocol.AppendFrame(nil, &hello, 0)); err != nil {
		return false, err
	}

	body, err := protocol.NewFrameReader(c, 1<<20).Next()
	if err != nil {
		return false, err
	}

	_, m, err := protocol.Decode(body)
	if err != nil {
		return false, err
	}

	w, ok := m.(*protocol.Welcome)
	switch {
	case !ok:
		return false, fmt.Errorf("HELLO was answered with %#v", m)
	case w.Node != node:
		return false, fmt.Errorf("node %s answers for %s", w.Node, node)
	case w.Resumed != c.ConnectionState().DidResume:
		return false, fmt.Errorf("node %s says resumed %t, the client %t", node, w.Resumed, !w.Resumed)
	}

	return w.Resumed, nil
}

// share waits until the nodes share a ticket key: a session of the first node can be resumed on each.
func (n *threeNodes) share(conf *tls.Config) {
	n.t.Helper()
	for shared := false; !shared; {
		shared = true
		for i, node := range threeNames {
			resumed, err := n.visit(node, conf)
			if err != nil {
				n.t.Fatal(err)
			}
			shared = shared && (resumed || i == 0)
		}

		select {
		case <-time.After(100 * time.Millisecond):
		case <-n.t.Context().Done():
			n.t.Fatal("no ticket key in common")
		}
	}
}

// TestSessionResumesAfterKills: after kill -9 of its node, a client resumes its TLS session on another node, and also
// after all three were killed and restarted. Then the test searches the data folders, the logs and a backup for the
// ticket keys, which it decrypts from the backup with a node's key.
//
// Catalogue: T-07.
func TestSessionResumesAfterKills(t *testing.T) {
	suite.Need(t, suite.Full, "T-07")
	t.Parallel()
	s := newThreeNodes(t)
	book := &logBuffer{wrote: make(chan struct{}, 1)}
	s.Log = book
	s.Set(map[string]string{"log.level": "debug"})
	s.Start(threeNames...)
	conf := s.keepsSession("orders")
	s.share(conf)

	dead := s.Leader()
	if _, err := s.visit(dead, conf); err != nil {
		t.Fatal(err)
	}
	s.Kill(dead)
	for _, node := range threeNames {
		if node == dead {
			continue
		}
		if resumed, err := s.visit(node, conf); err != nil || !resumed {
			t.Errorf("on %s, after %s was killed: resumed %t, %v", node, dead, resumed, err)
		}
	}
	s.Start(dead)
	for _, node := range threeNames {
		s.Kill(node)
	}
	s.Start(threeNames...)
	for _, node := range threeNames {
		if resumed, err := s.visit(node, conf); err != nil || !resumed {
			t.Errorf("on %s, after all were killed and started: resumed %t, %v", node, resumed, err)
		}
	}

	backup := s.path("backup")
	out, err := os.Create(backup)
	if err != nil {
		t.Fatal(err)
	}
	_, err = admin.New(s.dial("admin")).SaveSnapshot(t.Context(), out, admin.SnapshotOptions{})
	if err := errors.Join(err, out.Close()); err != nil {
		t.Fatal(err)
	}
	for _, node := range threeNames {
		s.Kill(node)
	}
	s.scanForTickets(backup, book.String())
}

// scanForTickets searches the data folders of all nodes, the backup and the log for the ticket secrets.
func (n *threeNodes) scanForTickets(backup, log string) {
	n.t.Helper()
	secrets, sealed := n.ticketSecrets(backup, "n1")
	copies := 0
	scan := func(place string, b []byte) {
		if bytes.Contains(b, sealed) {
			copies++
		}
		for _, secret := range secrets {
			for _, form := range [][]byte{secret[:16], secret[16:], []byte(hex.EncodeToString(secret[:8])),
				[]byte(base64.StdEncoding.EncodeToString(secret[:12])),
				[]byte(base64.RawURLEncoding.EncodeToString(secret[:12]))} {
				if bytes.Contains(b, form) {
					n.t.Errorf("%s holds a ticket secret", place)
				}
			}
		}
	}

	err := filepath.WalkDir(n.Dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		scan(path, b)
		return err
	})
	if err != nil {
		n.t.Fatal(err)
	}

	scan("the log", []byte(log))
	if copies < len(threeNames)+1 || !strings.Contains(log, "a new ticket key") {
		n.t.Errorf("the scan met the sealed key in %d files, and a log of %d bytes: it proves little", copies, len(log))
	}
}

// ticketSecrets decrypts the ticket secrets of a backup with the key in a node's data folder.
func (n *threeNodes) ticketSecrets(backup, node string) (secrets []identity.TicketSecret, sealed []byte) {
	n.t.Helper()
	in, err := os.Open(backup)
	if err != nil {
		n.t.Fatal(err)
	}
	defer in.Close()

	r, err := snapshot.NewReader(in)
	if err != nil {
		n.t.Fatal(err)
	}

	var m *state.Machine
	if _, err = storage.VerifySnapshot(n.t.Context(), r, func(chunks iter.Seq2[[]byte, error]) (err error) {
		m, err = state.Restore(apply.Limits{}, chunks)
		return err
	}); err != nil {
		n.t.Fatal(err)
	}

	var file struct{ Key []byte }
	text, err := os.ReadFile(n.path("data-" + node + "/seal.key"))
	if err != nil {
		n.t.Fatal(err)
	}
	if err := json.Unmarshal(text, &file); err != nil {
		n.t.Fatal(err)
	}

	key, err := identity.ParseEncryptionKey(file.Key)
	if err != nil {
		n.t.Fatal(err)
	}

	for _, k := range m.View().TicketKeys() {
		c, _ := k.Copy(node)
		info := fmt.Sprintf("waxwing ticket secret 1\ncluster %q\nnumber %d\nnode %q\n", m.View().ClusterID(), k.Number,
			node)
		secret, err := key.Decrypt([]byte(info), c.Ciphertext)
		if err != nil {
			n.t.Fatal(err)
		}
		secrets, sealed = append(secrets, secret), c.Ciphertext
	}

	if len(secrets) == 0 {
		n.t.Fatal("the backup has no ticket keys")
	}
	return secrets, sealed
}
