package node

import (
	"context"
	"net"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/waxwing-mq/waxwing/broker"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
)

// ClientAddr is where the node listens for clients, HOST:PORT.
func (n *Node) ClientAddr() string { return addr(n.listeners.client) }

// PeerAddr is where the node listens for other nodes, or "" if it does not.
func (n *Node) PeerAddr() string { return addr(n.listeners.peer) }

// HTTPSAddr is where the node serves the HTTPS API, metrics and health, or "" if it does not.
func (n *Node) HTTPSAddr() string { return addr(n.listeners.https) }

// KafkaAddr is where the node listens for Kafka clients, or "" if it does not.
func (n *Node) KafkaAddr() string { return addr(n.listeners.kafka) }

func addr(l net.Listener) string {
	if l == nil {
		return ""
	}
	return l.Addr().String()
}

// Parts returns the parts of the node, for tests that look inside.
func (n *Node) Parts() (*cluster.Store, *broker.Server, *prometheus.Registry) {
	return n.store, n.broker, n.registry
}

// PolicyVersion is the version of the policy in force, or 0 if there is none.
func (n *Node) PolicyVersion() uint64 { return n.broker.Authority().Policy().Version() }

// Removed is closed when the cluster has removed this node, which then must end.
func (n *Node) Removed() <-chan struct{} { return n.store.Replica.Removed() }

// Reload reads certificates and revocation lists again, reopens the audit file, and applies an edit of policy.file. A
// faulty file changes nothing. The status, not the error, says why an edit of the policy is not in force.
func (n *Node) Reload() error {
	if n.audit.log != nil {
		n.audit.log.Reopen()
	}

	err := n.identity.Reload()
	n.applyPolicyFile(context.Background())
	return err
}

// SetCRLURLs replaces the URLs from which the node fetches revocation lists.
func (n *Node) SetCRLURLs(urls []string) { n.identity.SetListURLs(urls) }

// SetIssuers replaces the list of which issuers may certify which identities.
func (n *Node) SetIssuers(list []identity.Issuer) error { return n.identity.SetIssuers(list) }
