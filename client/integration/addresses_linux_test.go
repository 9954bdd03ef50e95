package integration

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
)

// serveDNS answers one query over a stream: for any name, 127.0.0.1 to 127.0.0.3 (RFC 1035, section 4).
func serveDNS(c net.Conn) {
	defer c.Close()
	var length uint16
	binary.Read(c, binary.BigEndian, &length)
	query := make([]byte, length)
	if _, err := io.ReadFull(c, query); err != nil {
		return
	}

	end := 12
	for query[end] != 0 {
		end += 1 + int(query[end])
	}

	answer := append([]byte{query[0], query[1], 0x85, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, query[12:end+5]...)
	for last := byte(3); last > 0 && query[end+2] == 1; last-- { // type A
		answer = append(answer, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 127, 0, 0, last)
		answer[7]++
	}
	c.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(answer))), answer...))
}

// Two of the three addresses of a name accept connections, and close them.
func TestEachAddressOfANameIsAServer(t *testing.T) {
	n := brokertest.Start(t, brokertest.Options{})
	_, port, _ := net.SplitHostPort(n.Addr)
	for _, host := range []string{"127.0.0.2", "127.0.0.3"} {
		l, err := net.Listen("tcp", net.JoinHostPort(host, port))
		check(t, err)
		defer l.Close()
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				c.Close()
			}
		}()
	}
	defer func(before *net.Resolver) { net.DefaultResolver = before }(net.DefaultResolver)

	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go serveDNS(far)
		return near, nil
	}}

	o := nodeOptions(n, "orders")
	o.Servers, o.ServerName = []string{"brokers.test:" + port}, "localhost"
	for range 5 {
		dialNode(t, o)
	}
}
