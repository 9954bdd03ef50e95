package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/waxwing-mq/waxwing/bench/launch"
)

// serverEnv makes this program a nats-server with the configuration that is its value.
const serverEnv = "WAXWING_PEERS_NATS"

// serverLogEnv makes that server log to standard error, if it is not empty.
const serverLogEnv = "PEERS_NATS_LOG"

// natsConfig is the configuration of a child process.
type natsConfig struct {
	Node   launch.Node
	All    []launch.Node // of its cluster
	Dir    string
	Files  launch.Files
	Always bool // sync_interval: always
}

// serveNATS runs one nats-server until it gets a signal. text is a natsConfig in JSON.
func serveNATS(text string) error {
	var c natsConfig
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		return fmt.Errorf("%s: %w", serverEnv, err)
	}

	tlsConfig, err := c.Files.PlainTLS()
	if err != nil {
		return err
	}

	o := &server.Options{ServerName: c.Node.ID, Host: "127.0.0.1", Port: port(c.Node.Client), NoSigs: true,
		NoLog: os.Getenv(serverLogEnv) == "", JetStream: true, StoreDir: c.Dir, SyncAlways: c.Always,
		TLS: true, TLSVerify: true, TLSConfig: tlsConfig, TLSTimeout: 10, TLSHandshakeFirst: true}
	if len(c.All) > 1 {
		// With -delay, the server listens behind a relay, and advertises the relay's address to the others.
		o.Cluster = server.ClusterOpts{Name: "peers", Host: "127.0.0.1", Port: port(cmp.Or(c.Node.BehindRelay, c.Node.Peer)),
			Advertise: c.Node.Peer, TLSConfig: tlsConfig, TLSTimeout: 10}
		for _, n := range c.All {
			o.Routes = append(o.Routes, &url.URL{Scheme: "nats", Host: n.Peer})
		}
	}

	s, err := server.NewServer(o)
	if err != nil {
		return err
	}

	s.ConfigureLogger()
	s.Start()
	if !s.ReadyForConnections(time.Minute) {
		return errors.New("nats-server did not start within a minute")
	}

	end := make(chan os.Signal, 1)
	signal.Notify(end, syscall.SIGTERM, os.Interrupt)
	<-end
	s.Shutdown()
	return nil
}
