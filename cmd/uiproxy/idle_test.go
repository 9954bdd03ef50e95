package uiproxy

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/memnet"
)

// TestClientsCloseIdleConnectionsFirst: the proxy outwaits a browser, and leaves a broker before that closes. The test
// is inside the package, because Open makes real sockets, with which virtual time stands still.
func TestClientsCloseIdleConnectionsFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network memnet.Network
		listen := func(address string) net.Listener {
			l, err := network.Listen(address)
			if err != nil {
				t.Fatal(err)
			}
			return l
		}

		var upstreamOpen atomic.Bool
		broker := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}),
			ConnState: func(_ net.Conn, s http.ConnState) { upstreamOpen.Store(s != http.StateClosed) }}
		go broker.Serve(listen("broker:7422"))
		defer broker.Close()

		p := &Proxy{upstream: newUpstream(Options{Brokers: []string{"broker:7422"}}), secret: "secret",
			listener: listen("127.0.0.1:7423")}
		p.upstream.transport.DialTLSContext = network.DialContext
		server := p.newServer()
		go server.Serve(p.listener)
		defer server.Close()

		browser, err := network.DialContext(t.Context(), "tcp", p.host())
		if err != nil {
			t.Fatal(err)
		}
		defer browser.Close()

		// Browsers open connections before they need them.
		time.Sleep(5 * time.Minute)

		answers := bufio.NewReader(browser)
		for _, idle := range []time.Duration{59 * time.Second, time.Minute, 5 * time.Minute, 10 * time.Minute} {
			fmt.Fprintf(browser, "POST /secret/ HTTP/1.1\r\nHost: %s\r\nContent-Length: 0\r\n\r\n", p.host())
			answer, err := http.ReadResponse(answers, nil)
			if err != nil || answer.StatusCode != http.StatusOK {
				t.Fatalf("before the pause of %v: %v, %v", idle, answer, err)
			}

			time.Sleep(idle)
			synctest.Wait()
			if upstreamOpen.Load() {
				t.Errorf("the connection to the broker is still open after %v", idle)
			}
		}

		began := time.Now()
		if _, err := answers.ReadByte(); err != io.EOF || time.Since(began) != 17*time.Second {
			t.Errorf("got %v after %v, want the end of the connection after 17s", err, time.Since(began))
		}
	})
}
