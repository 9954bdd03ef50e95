package client

import (
	"context"
	"runtime/debug"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/protocol"
)

// Connection is a client's connection to a node.
type Connection struct {
	Node        string
	Principal   string
	Serial      string // of the certificate, lower-case hex
	RemoteAddr  string
	Name        string // Options.Name of the client; not verified
	Group       string // key exchange
	PostQuantum bool
	Resumed     bool // the TLS session was resumed
	Connected   time.Time
	Expires     time.Time // when the certificate expires, or becomes too old for the policy
}

// Clients lists the client connections of all nodes. It also returns the nodes that did not answer, whose connections
// are missing. It needs the right "observe".
func (m *Cluster) Clients(ctx context.Context) (list []Connection, silent []string, err error) {
	for todo := []protocol.ClientList{{}}; len(todo) > 0; todo = todo[1:] {
		page, err := call[*protocol.Clients](ctx, m.c, "list clients", "", again, &todo[0])
		if err != nil {
			return nil, nil, err
		}
		if page.Silent {
			silent = append(silent, page.Node)
		}
		if page.Next != 0 {
			todo = append(todo, protocol.ClientList{Node: page.Node, From: page.Next})
		}
		if todo[0].Node == "" {
			for _, node := range page.Others {
				todo = append(todo, protocol.ClientList{Node: node})
			}
		}
		for _, c := range page.Clients {
			list = append(list, Connection{Node: page.Node, Principal: c.Principal, Serial: c.Serial,
				RemoteAddr: c.RemoteAddr, Name: c.Client, Group: c.Group, PostQuantum: c.PostQuantum, Resumed: c.Resumed,
				Connected: when(c.ConnectedMs), Expires: when(c.ExpiresMs)})
		}
	}
	return list, silent, nil
}

// defaultName is the name and version of this library.
var defaultName = sync.OnceValue(func() string {
	if build, ok := debug.ReadBuildInfo(); ok {
		for _, module := range append(build.Deps, &build.Main) {
			if module.Path == "github.com/waxwing-mq/waxwing" {
				return "waxwing-go/" + module.Version
			}
		}
	}
	return "waxwing-go"
})
