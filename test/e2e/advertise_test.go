package e2e

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestDefaultAdvertisedAddress: without advertise.client, a node names a host that clients can reach and will accept.
func TestDefaultAdvertisedAddress(t *testing.T) {
	suite.Need(t, suite.Full)
	for name, c := range map[string]struct{ listen, names, join, want string }{
		"only localhost":      {":0", "", "", "localhost"},
		"an IPv6 address":     {":0", "--dns *.example.org --ip 2001:db8::1", "", "2001:db8::1"},
		"its own name":        {"0.0.0.0:0", "--dns all.example.org --dns n1.example.org", "", "n1.example.org"},
		"its host in join":    {":0", "--dns all.example.org --dns *.b.example.org", "a.b.example.org", "a.b.example.org"},
		"a network for peers": {":0", "--dns a.example.org", "10.0.0.1", "a.example.org"},
		"a name to listen on": {"localhost:0", "--dns a.example.org", "", "localhost"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newPageCommands(t)
			w.write("policy.yaml", string(policy.Dev("example.org")))
			w.must("pki", "init", "pki", "--trust-domain", "example.org")
			w.must("cert", "issue", "admin", "--pki", "pki")
			w.must(strings.Fields("cert issue n1 --pki pki --role broker --dns localhost " + c.names)...)

			serve := func(more ...string) *launch.Process {
				args := append(strings.Fields("serve --node-id n1 --node-data-dir data --trust-domain example.org "+
					"--tls-cert n1.crt --tls-key n1.key --tls-ca roots.crt --policy-file policy.yaml "+
					"--listen-https= --listen-peer 127.0.0.1:0 --listen-client "+c.listen), more...)
				return processtest.Launch(t, launch.Options{Args: args, Env: w.env(), Dir: w.dir})
			}

			p := serve()
			if c.join != "" { // a single node that is about to grow
				p.Kill()
				p = serve("--cluster-join", "n1@"+c.join+":7421,n2@localhost:1")
			}

			_, port, _ := net.SplitHostPort(p.Ready.Client)
			conn, err := processtest.TryDial(t, client.Options{Servers: []string{"localhost:" + port},
				CertFile: w.path("admin.crt"), KeyFile: w.path("admin.key"), CAFile: w.path("roots.crt"),
				DialTimeout: time.Minute})
			if err != nil {
				t.Fatal(err)
			}
			if got, want := conn.Welcome().Leader, net.JoinHostPort(c.want, port); got != want {
				t.Errorf("the node advertises %s, want %s", got, want)
			}
		})
	}
}
