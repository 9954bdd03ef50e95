package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"net/netip"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/identity/ca"
)

const trustDomain = "peers.example"

// servers are the processes of a system in one run. All systems use certificates of the same kind: ECDSA P-256.
type servers struct {
	site      *launch.Site
	ports     launch.Ports
	nodes     []launch.Node
	client    launch.Files
	processes []*launch.Process
	options   []launch.Options // of the processes

	// adjust may change how the server with an index is started. It may be nil.
	adjust func(index int, o *launch.Options)
}

// prepare chooses the addresses of the nodes, and writes the CA and the client's certificate.
func (s *servers) prepare(dir string, count int) (err error) {
	if s.nodes, err = s.ports.ReserveNodes("127.0.0.1", []string{"n1", "n2", "n3"}[:count]); err != nil {
		return err
	}
	if s.site, err = launch.NewSite(dir, trustDomain); err != nil {
		return err
	}
	s.client = s.site.FilesOf("bench")
	return s.site.Issue(ca.Request{Name: "bench"})
}

// spawn starts a server and does not wait for it.
func (s *servers) spawn(o launch.Options) error {
	if s.adjust != nil {
		s.adjust(len(s.processes), &o)
	}

	p, err := launch.Spawn(o)
	if err == nil {
		s.processes = append(s.processes, p)
		s.options = append(s.options, o)
	}
	return err
}

// respawn starts a server again that has ended, and does not wait for it.
func (s *servers) respawn(index int) error {
	p, err := launch.Spawn(s.options[index])
	if err == nil {
		s.processes[index] = p
	}
	return err
}

// measured returns the processes as nodes of a bench.
func (s *servers) measured() (list []bench.Node) {
	for i, p := range s.processes {
		list = append(list, bench.Node{ID: s.nodes[i].ID,
			Usage: func(context.Context) (bench.Usage, error) { return bench.ProcessUsage(p.PID()) }})
	}
	return list
}

// handshake returns the TLS settings that a client gets at an address, or else from the first server.
func (s *servers) handshake(ctx context.Context, address string) (state tls.ConnectionState, _ error) {
	config, err := s.client.PlainTLS()
	if err != nil {
		return state, err
	}
	c, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", cmp.Or(address, s.nodes[0].Client))
	if err != nil {
		return state, err
	}
	defer c.Close()
	return c.(*tls.Conn).ConnectionState(), nil
}

func (s *servers) stop() {
	for _, p := range s.processes {
		p.Kill()
	}
	s.ports.Close()
}

// port returns the port of an address that prepare has chosen.
func port(address string) int { return int(netip.MustParseAddrPort(address).Port()) }
