//go:build !linux

package launch

import (
	"net"
	"slices"
)

// Ports reserves TCP ports for children whose addresses must be known before they start. The zero value is ready to
// use, by one goroutine.
type Ports struct {
	given []string // the addresses that Reserve has returned
}

// Close does nothing here.
func (p *Ports) Close() {}

// Reserve finds a free port of host. Only Linux can keep it reserved: here another program may take it first, and the
// child fails to start.
func (p *Ports) Reserve(host string) (address string, err error) {
	for {
		l, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
		if err != nil {
			return "", err
		}

		address := l.Addr().String()
		if err := l.Close(); err != nil {
			return "", err
		}
		if !slices.Contains(p.given, address) {
			p.given = append(p.given, address)
			return address, nil
		}
	}
}
