package issuer

import (
	"crypto/tls"

	"github.com/waxwing-mq/waxwing/broker/internal/authz"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Referrer answers renewals on a node without the issuing key. It only names the voters. It never forwards a request,
// because the issuer would then have to take this node's word that the client has its key.
type Referrer struct {
	Identity  *identity.Source
	Replica   *cluster.Replica
	Authority *authz.Authority
}

// Serve is like Issuer.Serve, for the protocol of renewal.
func (r Referrer) Serve(conn *tls.Conn, received func() (evicted bool)) {
	_, fail := readRequest(conn)
	if evicted := received(); evicted {
		return
	}
	if fail != nil {
		reply(conn, nil, fail)
		return
	}

	// This node may not know the newest roots yet, so it refuses nobody permanently. It only keeps the addresses from a
	// client that it would refuse. Out of touch with the leader, it might name a voter that has been revoked.
	voters := &protocol.Members{}
	_, err := r.Identity.Renewable(conn.ConnectionState().PeerCertificates)
	if err == nil && r.Authority.Valid() {
		voters.Cluster = r.Replica.View().ClusterID()
		voters.Addresses = r.Replica.ClientAddresses()
	}

	// An older client reads only the refusal, and then asks its next server.
	refusal := &protocol.Refused{Code: protocol.CodeNotFound,
		Text: "this node does not issue certificates; ask a node with the setting issuer.file"}
	send(conn, refusal, voters)
}
