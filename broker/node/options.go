package node

import (
	"errors"
	"log/slog"
	"net"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/readreplica"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/internal/web"
	webapi "github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/oidc"
	"github.com/waxwing-mq/waxwing/storage"
)

// Options describe a node. Start fills in what the parts need of each other: folders, loggers, metrics and listeners.
type Options struct {
	ID      string // last segment of the node's certificate
	DataDir string // created if it is missing
	Version string // the version of the program, as clients and other nodes see it
	Zone    string // where the node runs; empty, or valid for CheckZone

	Listen          Addresses
	AdvertiseClient string // HOST:PORT by which clients reach the node. The default is a host that it listens on.
	AdvertiseKafka  string // The same for Kafka clients. The default is the host for other clients.

	AdvertiseSecondKafka string // The same for the clients of Listen.SecondKafka. It has no default.
	SpreadKafkaReads     bool   // Kafka's consumers read from all healthy voters.

	Identity identity.Options     // certificate files
	Storage  storage.Options      // sizes and rates
	Replica  cluster.Options      // times and limits
	Peers    *cluster.PeerOptions // the other nodes; nil = the node is alone
	Limits   Limits               // what clients may use
	Kafka    api.Options          // settings for Kafka clients
	Audit    *audit.Options       // nil = no audit log

	// With either of these, the node renews its certificate files, if they are from Waxwing's CA.
	Issuer       *ca.Authority // If it is set, the node issues and renews certificates itself.
	IssuingNodes []string      // Client addresses of issuing nodes, for a node without Issuer. It also asks the voters.

	RenewedExternally bool // Another program renews the files, so the node never writes them.

	// IssuerHosts are the hosts that Issuer certifies, besides those in the node's own certificate. If the list is empty,
	// a renewal may also keep the hosts that the log has recorded, and the host that the renewing node advertises to
	// clients.
	IssuerHosts ca.Hosts

	OIDC oidc.Environment // how Issuer reaches the OIDC issuers of the policy; only tests set it

	// Tests with virtual time can use neither sockets nor file watches, so they set these two.
	NewListener func(network, address string) (net.Listener, error) // nil = net.Listen
	Source      *identity.Source                                    // replaces Identity; the node does not watch its files

	// FirstPolicy returns the document that an empty log begins with. Without one, everything is denied.
	FirstPolicy func() ([]byte, error)

	// PolicyFile is the file that FirstPolicy reads, if its edits are to take effect at a start and at Reload.
	PolicyFile string

	// SharedSettings returns protocol.NodeFigures.Settings. It may be nil.
	SharedSettings func() []string

	Logger *slog.Logger // nil = no log

	// DroppedLogLines returns how many lines Logger has dropped, for a metric. It may be nil.
	DroppedLogLines func() uint64

	// OnFatal is called when the node must end at once: its disk failed, and nothing may be acknowledged any more.
	OnFatal func(error)

	// OnFailover is called when a recovery waits for this standby to stop. If it is nil, only an operator stops the node.
	OnFailover func()
}

// Limits bound what clients may use of a node. A zero field means its default.
type Limits = session.Limits

// DefaultLimits returns the limits of a node that sets none.
func DefaultLimits() Limits { return session.DefaultLimits() }

// OpenAPI returns the OpenAPI document that the HTTPS port serves, as JSON.
func OpenAPI() ([]byte, error) { return webapi.Document(web.Calls()) }

// Addresses say where a node listens, as HOST:PORT.
type Addresses struct {
	Client string
	Peer   string // "" = no other node can connect
	HTTPS  string // "" = no HTTPS API, no metrics and no health checks
	Kafka  string // "" = no Kafka clients

	// SecondKafka is a port for Kafka clients that know the node by another address. It is only for a node that is
	// alone, because other nodes do not learn that address.
	SecondKafka string
}

// ErrOptions matches errors that only other options can fix.
var ErrOptions = errors.New("invalid options")

// optionsError matches ErrOptions and reads like the error in it.
type optionsError struct{ error }

func (e optionsError) Unwrap() error        { return e.error }
func (e optionsError) Is(target error) bool { return target == ErrOptions }

// listeners are the open ports of a node. A port that is not configured is nil.
type listeners struct{ client, peer, https, kafka, secondKafka net.Listener }

// CheckZone returns an error unless zone is the name of a zone, or empty.
func CheckZone(zone string) error { return readreplica.CheckZone(zone) }
