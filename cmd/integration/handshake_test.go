package integration

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/handshake"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/waxwingtest"
)

// run runs the command with a client's certificate.
func run(t *testing.T, b *waxwingtest.Broker, format string, flags ...string) (string, error) {
	t.Helper()
	var out bytes.Buffer
	a := &cli.App{Version: "test", Stdin: strings.NewReader(""), Stdout: &out, Stderr: &out,
		Env: func(string) string { return "" }}
	c := handshake.NewCommand(a)
	a.AddFlags(c)
	o := b.ClientOptions("orders")
	c.SetArgs(append([]string{"-o", format, "-s", b.Addr, "--cert", o.CertFile, "--key", o.KeyFile, "--ca", o.CAFile},
		flags...))
	err := c.ExecuteContext(t.Context())
	return out.String(), err
}

// TestHandshake shows the handshake with a real broker, a resumed one, and one of TLS 1.2.
func TestHandshake(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Check)
	b := waxwingtest.New(t)
	file := filepath.Join(t.TempDir(), "tls.pcapng")
	for _, test := range []struct {
		flags, want []string
	}{
		{[]string{"--pcap", file}, []string{"client -> server  ClientHello", "spiffe://test.example/client/orders",
			"TLS 1.3,"}},
		{[]string{"--resume"}, []string{"<- Finished", "8 messages"}},
		{[]string{"--tls12"}, []string{"1 ClientHello", "11 Finished"}},
	} {
		out, err := run(t, b, "table", test.flags...)
		if err != nil {
			t.Fatal(err)
		}

		for line := range strings.Lines(out) {
			if test.flags[0] == "--resume" && len(line) > 80 {
				t.Errorf("not side by side in 80 columns: %s", line)
			}
		}

		for _, w := range test.want {
			if !strings.Contains(out, w) {
				t.Errorf("%v: no %q in\n%s", test.flags, w, out)
			}
		}
	}

	if s, err := os.Stat(file); err != nil || s.Mode().Perm() != 0o600 {
		t.Errorf("the file with the keys: %v, %v", s, err)
	}

	out, err := run(t, b, "json")
	var traces []struct{ Messages []struct{ Name string } }
	if err != nil || json.Unmarshal([]byte(out), &traces) != nil || traces[0].Messages[0].Name != "ClientHello" {
		t.Errorf("%v: %s", err, out)
	}
}

// TestOtherServer: the command works with a web server that has a private CA and wants a client certificate.
func TestOtherServer(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Check)
	pki, web := identitytest.New(t), httptest.NewUnstartedServer(nil)
	web.TLS = &tls.Config{Certificates: []tls.Certificate{pki.Broker("web").TLS()}, ClientAuth: tls.RequireAnyClientCert}
	web.StartTLS()
	defer web.Close()

	b, flags := waxwingtest.New(t), []string{web.Listener.Addr().String(), "--ca", pki.ClientFiles("any").CA}
	if _, err := run(t, b, "table", flags...); err == nil || !strings.Contains(err.Error(), "add --public") {
		t.Errorf("taken for a broker: %v", err)
	}

	out, err := run(t, b, "table", append(flags, "--public")...)
	if err != nil || !strings.Contains(out, "client/orders") {
		t.Errorf("%v: %s", err, out)
	}
}

// A node that has just started replaces its own ticket key with the cluster's.
func TestResumeOutlastsAChangeOfTicketKeys(t *testing.T) {
	suite.StartsNode(t)
	suite.Need(t, suite.Check)
	pki := identitytest.New(t)
	certificates := []tls.Certificate{pki.Broker("web").TLS()}

	var connections atomic.Int32
	web := httptest.NewUnstartedServer(nil)
	web.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		config := &tls.Config{Certificates: certificates}
		config.SetSessionTicketKeys([][32]byte{{byte(min(connections.Add(1), 2))}})
		return config, nil
	}}
	web.StartTLS()
	defer web.Close()

	out, err := run(t, waxwingtest.New(t), "table", web.Listener.Addr().String(), "--ca", pki.ClientFiles("any").CA,
		"--public", "--resume")
	if err != nil || !strings.Contains(out, "RESUMED") {
		t.Errorf("got %v, want a resumed session:\n%s", err, out)
	}
}
