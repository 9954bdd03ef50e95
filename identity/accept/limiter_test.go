package accept_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/accept"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

type from struct {
	net.Conn
	host string
}

func (f from) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(f.host), 1))
}

// deaf sends the first message of a handshake, and nothing after it.
type deaf struct{ net.Conn }

func (d deaf) Read([]byte) (int, error) {
	io.Copy(io.Discard, d.Conn)
	return 0, io.EOF
}

// TestFloodKeepsNoOtherHostOut: one host stalls all the handshakes that it can get, from many addresses of its /64.
func TestFloodKeepsNoOtherHostOut(t *testing.T) {
	for name, limits := range map[string][2]int{"at once": {16, 1000}, "per second": {1000, 128}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				pki, l := identitytest.New(t), accept.NewLimiter(limits[0], limits[1])
				source, conf := pki.Source("n1"), pki.ClientConfig(pki.Client("c"), identity.ALPNHTTP)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()

				var served, refused atomic.Int64
				dial := func(host string, stalls bool) {
					server, client := net.Pipe()
					if stalls {
						client = deaf{client}
					}

					c := l.Admit(from{server, host})
					if c == nil {
						refused.Add(1)
						return
					}

					go tls.Client(client, conf).Handshake()
					go func() {
						defer c.Close()
						defer c.Release()
						_, err := c.Handshake(ctx, source.ServerConfig(identity.WebPort))
						if _, limit := errors.AsType[accept.LimitError](err); limit {
							refused.Add(1)
						} else if err == nil {
							served.Add(1)
						}
					}()

					synctest.Wait()
				}

				for i := range 140 {
					dial(fmt.Sprintf("2001:db8::%x", i), true)
				}

				if refused.Load() == 0 {
					t.Fatal("the flood has reached no limit")
				}

				for i := range 8 { // a few may be hashed into the share of the flood
					dial(fmt.Sprint("10.0.0.", i), false)
				}

				if n := served.Load(); n < 4 {
					t.Errorf("%d of 8 other hosts were served", n)
				}
			})
		})
	}
}
