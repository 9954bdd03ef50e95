package brokertest

import (
	"context"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// Policy lets every client of the test trust domain do everything, and creates topics.
const Policy = `
roles:
  everything:
    allow:
      - {verbs: [publish, subscribe, consume, manage], topics: [">"], groups: [">"]}
      - {verbs: [transact], transactional_ids: [">"]}
      - {verbs: [observe, admin, backup]}
      - {verbs: [issue], identities: ["spiffe://test.example/>", "spiffe://test.example/broker/*"]}
bindings:
  - identity: "spiffe://test.example/client/{name}"
    roles: [everything]
auto_create:
  - {topics: ">"}
`

// Node is a running node.
type Node struct {
	*node.Node
	ID       string
	Addr     string // of the client listener
	Cluster  *Cluster
	PKI      *identitytest.PKI
	Replica  *cluster.Replica
	Log      *storage.Log
	Broker   *broker.Server
	Identity *identity.Source
	Registry *prometheus.Registry
}

// Close stops the node before the test ends. Clients lose their connections before a leader transfers leadership.
func (n *Node) Close() {
	if err := n.Broker.Shutdown(context.Background()); err != nil {
		n.Cluster.t.Errorf("stop %s: %v", n.ID, err)
	}
	n.shutdown()
}

func (n *Node) shutdown() {
	if err := n.Shutdown(context.Background()); err != nil {
		n.Cluster.t.Errorf("stop %s: %v", n.ID, err)
	}
}

// StoredBytes returns the size of a topic's batches. The topic must exist on this node.
func (n *Node) StoredBytes(name topic.Name) (bytes uint64) {
	found, _ := n.Replica.View().Topic(name)
	for _, id := range found.Partitions {
		bytes += n.Log.PartitionBytes(id)
	}
	return bytes
}

// PolicyFor is a document that gives one client some verbs on some topics, and "admin" everything.
func PolicyFor(client string, verbs, topics string) string {
	return strings.NewReplacer("CLIENT", client, "VERBS", verbs, "TOPICS", topics).Replace(`
bindings:
  - identity: "spiffe://test.example/client/admin"
    allow:
      - {verbs: [publish, subscribe, consume, manage], topics: [">"], groups: [">"]}
      - {verbs: [observe, admin, backup]}
      - {verbs: [issue], identities: ["spiffe://test.example/>", "spiffe://test.example/broker/*"]}
  - identity: "spiffe://test.example/client/CLIENT"
    allow:
      - {verbs: [VERBS], topics: [TOPICS]}
`)
}
