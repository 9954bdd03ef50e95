package e2e

import (
	"crypto/ecdsa"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const secretsPolicy = `auto_create:
  - topics: "open"
bindings:
  - identity: spiffe://site.example/client/orders
    allow:
      - {verbs: [observe]}
      - {verbs: [publish, subscribe, manage], topics: ["open"]}
`

// TestBrokerLeaksNoSecrets makes a broker log as much as possible, and searches for keys and records wherever others
// could read them.
//
// Catalogue: A-11.
func TestBrokerLeaksNoSecrets(t *testing.T) {
	suite.Need(t, suite.Full, "A-11")
	s := newBrokerProcess(t)
	book := &logBuffer{wrote: make(chan struct{}, 1)}
	s.Log = book
	s.write("policy.yaml", []byte(secretsPolicy))
	s.Set(map[string]string{"log.level": "debug"})
	s.start()
	c := s.dial("orders")
	record := client.Record{Key: []byte("marker-key"), Body: []byte("marker-body"), Headers: client.Headers{
		{Name: "marker-name", Value: []byte("marker-value")}}}
	if _, err := c.Publish(t.Context(), "open", record); err != nil {
		t.Fatal(err)
	}

	if _, err := c.Publish(t.Context(), "shut", record); err == nil {
		t.Error("a publish without the right was taken")
	}

	sub, err := c.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"open"}, From: client.Earliest(),
		StopAtEnd: true})
	if err != nil {
		t.Fatal(err)
	}

	for m, err := range sub.Messages(t.Context()) {
		if err != nil || string(m.Body) != "marker-body" {
			t.Fatalf("%q, %v", m.Body, err)
		}
	}

	s.refusesStrangers(s.process().Ready.Peer, identity.ALPNPeer, nil)
	if err := s.process().Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}

	book.await(t, `"reload"`)
	_, metrics, err := s.page("orders", "/metrics")
	if err != nil {
		t.Fatal(err)
	}

	places := map[string]string{"log": book.String(), "metrics": metrics}
	for _, name := range []string{"cmdline", "environ"} {
		places[name] = s.proc(name)
	}

	if !strings.Contains(places["log"], "client connected") || !strings.Contains(metrics, "waxwing_") {
		t.Error("the scan looked at a log without debug lines, or at no metrics")
	}

	for place, text := range places {
		for _, secret := range append(s.keyForms("n1"), "PRIVATE KEY", "marker-") {
			if strings.Contains(text, secret) {
				t.Errorf("%s holds %q", place, secret)
			}
		}
	}

	if !regexp.MustCompile(`(?m)^Max core file size +0 +0 `).MatchString(s.proc("limits")) {
		t.Errorf("a crash would leave a core file: %s", s.proc("limits"))
	}

	s.listensOnlyAsConfigured()
	s.modes()
}

// proc reads a file of the broker's in /proc.
func (p *brokerProcess) proc(name string) string {
	p.t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", p.process().PID(), name))
	if err != nil {
		p.t.Fatal(err)
	}
	return string(text)
}

// keyForms returns the encodings in which a private key could appear.
func (p *brokerProcess) keyForms(name string) []string {
	p.t.Helper()
	text, err := os.ReadFile(p.path(name + ".key"))
	if err != nil {
		p.t.Fatal(err)
	}

	block, _ := pem.Decode(text)
	key, ok := p.certificate(name).PrivateKey.(*ecdsa.PrivateKey)
	if !ok {
		p.t.Fatal("not an ECDSA key")
	}

	scalar, err := key.Bytes()
	if err != nil {
		p.t.Fatal(err)
	}

	return []string{base64.StdEncoding.EncodeToString(block.Bytes)[:48], base64.StdEncoding.EncodeToString(scalar),
		base64.RawURLEncoding.EncodeToString(scalar), hex.EncodeToString(scalar),
		new(big.Int).SetBytes(scalar).String(), string(scalar)}
}

// listensOnlyAsConfigured compares the process's listening sockets with its three ports.
func (p *brokerProcess) listensOnlyAsConfigured() {
	p.t.Helper()
	own := map[string]bool{}
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.process().PID()))
	for _, l := range links {
		to, _ := os.Readlink(l) // the descriptor may have been closed
		own[to] = true
	}

	var got, want []string
	for _, table := range []string{"net/tcp", "net/tcp6"} {
		for line := range strings.Lines(p.proc(table)) {
			f := strings.Fields(line)
			if len(f) < 10 || f[3] != "0A" || !own["socket:["+f[9]+"]"] {
				continue
			}
			port, err := strconv.ParseUint(f[1][strings.LastIndex(f[1], ":")+1:], 16, 16)
			if err != nil {
				p.t.Fatal(err)
			}
			got = append(got, fmt.Sprint(port))
		}
	}

	ready := p.process().Ready
	for _, address := range []string{ready.Client, ready.Peer, ready.HTTPS} {
		_, port, _ := net.SplitHostPort(address)
		want = append(want, port)
	}

	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		p.t.Errorf("it listens on %v, want %v", got, want)
	}
}

// modes checks that only the owner can read the data folder.
func (p *brokerProcess) modes() {
	p.t.Helper()
	files := 0
	err := filepath.WalkDir(p.path("data"), func(path string, d fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = d.Info()
		}

		if errors.Is(err, fs.ErrNotExist) { // the broker deletes files meanwhile
			return nil
		} else if err != nil {
			return err
		}

		want := fs.FileMode(0o600)
		if d.IsDir() {
			want = 0o700
		} else {
			files++
		}

		if info.Mode().Perm() != want {
			p.t.Errorf("%s has mode %v, want %v", path, info.Mode().Perm(), want)
		}
		return nil
	})
	if err != nil || files == 0 {
		p.t.Errorf("%d files, %v", files, err)
	}
}
