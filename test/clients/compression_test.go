package clients_test

import (
	"fmt"
	"io"
	"net"
	"sync/atomic"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/clients"
)

// byteCounter is a writer that only counts.
type byteCounter struct{ atomic.Int64 }

func (c *byteCounter) Write(p []byte) (int, error) {
	c.Add(int64(len(p)))
	return len(p), nil
}

// meter returns another address of a server, and counts the bytes that pass it in both directions.
func (s *scene) meter(server string, traffic *byteCounter) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	s.must(err)
	s.Cleanup(func() { listener.Close() })

	forward := func(to, from net.Conn) {
		defer to.Close()
		_, _ = io.Copy(to, io.TeeReader(from, traffic)) // It ends with the program.
	}
	go func() {
		for program, err := listener.Accept(); err == nil; program, err = listener.Accept() {
			node, err := net.Dial("tcp", server)
			if err != nil {
				program.Close()
				continue
			}
			go forward(node, program)
			go forward(program, node)
		}
	}()
	return listener.Addr().String()
}

// compressEndToEnd requires that JSON stays compressed on its way to the broker, to a subscriber and to a worker.
func compressEndToEnd(s *scene) {
	bodies := make([][]byte, 20)
	var plainBytes int64
	for i := range bodies {
		for line := range 1000 {
			bodies[i] = fmt.Appendf(bodies[i], `{"order":%d,"status":"paid","currency":"EUR"}`+"\n", i*7919+line)
		}
		plainBytes += int64(len(bodies[i]))
	}

	s.sideBySide(func(s *scene, l, _ clients.Language) {
		s.createTopic(s.name, 1)
		s.createGroup(s.name, client.GroupSpec{})

		var traffic byteCounter
		o := s.options(l, "n1")
		o.Servers = []string{s.meter(o.Servers[0], &traffic)}
		o.DisableDiscovery = true
		p := s.start(l, o)

		checkTraffic := func(who string) {
			if got := traffic.Swap(0); got > plainBytes/4 {
				s.Errorf("%s has moved %d bytes for %d bytes of JSON, want at most a quarter", who, got, plainBytes)
			}
		}
		checkReader := func(who string, received *inbox) {
			for _, m := range s.awaitCount(who, received, len(bodies)) {
				s.compare(who, m, clients.Record{Body: bodies[m.Offset]}, l)
			}
			checkTraffic(who)
		}

		for _, body := range bodies {
			s.mustDo(p, clients.Command{Op: clients.Publish, Name: s.name, Body: body})
		}
		checkTraffic("the publisher")

		var read, handled inbox
		s.watch("the subscription", p.Subscribe(s.name, read.add))
		checkReader("the subscription", &read)
		s.watch("the worker", p.Consume(s.name, 1, handled.acknowledge))
		checkReader("the worker", &handled)
	})
}
