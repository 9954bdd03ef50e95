package config

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/session"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/storage"
)

// Config is the configuration of a broker. The table settings has the key, the description and the default of each
// field. The file, the environment, the flags, `config show` and `config init` all use that table.
type Config struct {
	NodeID           string
	DataDir          string
	TrustDomain      string
	ListenClient     string
	ListenPeer       string
	ListenHTTPS      string
	AdvertiseClient  string
	AdvertisePeer    string
	BootstrapExpect  int
	Join             []string // ID@HOST:PORT
	Election         string
	TLSCert          string
	TLSKey           string
	TLSCA            string
	TLSCRL           string
	WorkloadAPI      string
	KeyMode          string
	CRLExpired       string
	Rules            []identity.Rule
	Issuers          []identity.Issuer
	IssuerFile       string
	IssuerPassphrase string // name of a file
	IssuingNodes     []string
	PolicyFile       string
	Limits           session.Limits
	SegmentBytes     int
	SegmentAge       string
	RetainEvery      string
	GuardBytes       int
	StallReject      string
	StallEnd         string
	ScrubRate        int
	ScrubInterval    string
	LogLevel         string
	LogFormat        string
	AuditFile        string
	AuditBytes       int

	origins        map[string]cli.Origin // by key
	ruleOrigins    []cli.Origin          // one for each element of Rules
	issuerOrigins  []cli.Origin          // one for each element of Issuers
	issuingOrigins []cli.Origin          // one for each element of IssuingNodes
	joinOrigins    []cli.Origin          // one for each element of Join
}

// setting is one key.
type setting struct {
	key      string
	doc      string
	def      string
	required bool
	example  string // for config init, where def is empty
	text     func(*Config) *string
	number   func(*Config) *int
	list     func(*Config) (*[]string, *[]cli.Origin)
}

// settings has all keys except identity.rules and identity.issuers, which are lists of mappings.
var settings = []setting{
	{key: "node.id",
		doc: "Name of this node: the last segment of the identity in its certificate. It cannot change once the " +
			"node has data.", required: true, example: "node-1", text: func(c *Config) *string { return &c.NodeID }},
	{key: "node.data_dir", doc: "Folder for the raft log and the records. Only this node may use it.", required: true,
		example: "/var/lib/waxwing", text: func(c *Config) *string { return &c.DataDir }},
	{key: "trust_domain", doc: "SPIFFE trust domain. Certificates from other trust domains are refused.",
		required: true,
		example:  "example.org", text: func(c *Config) *string { return &c.TrustDomain }},
	{key: "listen.client", doc: "Address for clients.", def: ":7420", text: func(c *Config) *string {
		return &c.ListenClient
	}},
	{key: "listen.peer", doc: "Address for other nodes; empty = none. A single node refuses all connections there.",
		def: ":7421", text: func(c *Config) *string { return &c.ListenPeer }},
	{key: "listen.https", doc: "Address for metrics and health checks, over mutual TLS; empty = none.", def: ":7422",
		text: func(c *Config) *string { return &c.ListenHTTPS }},
	{key: "advertise.client", doc: "HOST:PORT at which clients reach this node (default: listen.client).",
		example: "node-1.example.org:7420", text: func(c *Config) *string { return &c.AdvertiseClient }},
	{key: "advertise.peer", doc: "HOST:PORT at which other nodes reach this node.", example: "node-1.example.org:7421",
		text: func(c *Config) *string { return &c.AdvertisePeer }},
	{key: "cluster.bootstrap_expect",
		doc: "Number of nodes that form a new cluster: as many as cluster.join lists. 0 = a single node or, with " +
			"cluster.join, a node that joins an existing cluster. Ignored once the node has data.",
		number: func(c *Config) *int { return &c.BootstrapExpect }},
	{key: "cluster.join",
		doc: "Nodes that form a new cluster, including this one, as ID@HOST:PORT with their peer ports. The list is the " +
			"same on every node. A node that joins later lists itself and at least one member.",
		example: "[node-1@node-1.example.org:7421, node-2@node-2.example.org:7421, node-3@node-3.example.org:7421]",
		list:    func(c *Config) (*[]string, *[]cli.Origin) { return &c.Join, &c.joinOrigins }},
	{key: "cluster.election_timeout",
		doc: "Nodes elect a new leader when they have not heard from the leader for this long, or for half of it if the " +
			"leader's process has ended. It must be the same on every node. Increase it if the nodes are far apart.",
		def: cluster.ElectionDefault.String(), text: func(c *Config) *string { return &c.Election }},
	{key: "tls.cert",
		doc: "Certificate of this node, followed by its intermediates, PEM. Its identity is " +
			"spiffe://TRUST-DOMAIN/broker/NODE.",
		required: true, example: "/etc/waxwing/node-1.crt", text: func(c *Config) *string { return &c.TLSCert }},
	{key: "tls.key", doc: "Private key of this node, PEM. Other users must not be able to read it.", required: true,
		example: "/etc/waxwing/node-1.key", text: func(c *Config) *string { return &c.TLSKey }},
	{key: "tls.key_mode",
		doc: "private: only the owner and group may be able to read the key file. any: all users may, as containers " +
			"often mount it.", def: cli.KeyModePrivate, text: func(c *Config) *string { return &c.KeyMode }},
	{key: "tls.ca", doc: "Root certificates that the certificates of clients and nodes must chain to, PEM.",
		required: true,
		example:  "/etc/waxwing/roots.crt", text: func(c *Config) *string { return &c.TLSCA }},
	{key: "tls.workload_api",
		doc:     "Address of a SPIFFE Workload API, such as a SPIRE agent. It replaces tls.cert, tls.key and tls.ca.",
		example: "unix:///run/spire/agent.sock", text: func(c *Config) *string { return &c.WorkloadAPI }},
	{key: "tls.crl",
		doc: "Revocation lists of these CAs and of the issuers below them, PEM or DER. Like the certificates, they are " +
			"reloaded when the file changes.", example: "/etc/waxwing/crl.pem",
		text: func(c *Config) *string { return &c.TLSCRL }},
	{key: "tls.crl_expired",
		doc: "Whether to accept or refuse clients while a revocation list of their issuer is out of date (past its " +
			"next update).", def: CRLAccept, text: func(c *Config) *string { return &c.CRLExpired }},
	{key: "issuer.file",
		doc: "Encrypted issuing key from 'waxwing pki export'. With it, this node enrols clients and nodes, and renews " +
			"their certificates and its own.",
		example: "/etc/waxwing/issuer.pem", text: func(c *Config) *string { return &c.IssuerFile }},
	{key: "issuer.passphrase_file", doc: "File with the passphrase of issuer.file. It must be outside node.data_dir.",
		example: "/run/secrets/issuer-passphrase", text: func(c *Config) *string { return &c.IssuerPassphrase }},
	{key: "issuer.nodes",
		doc:     "Client addresses of the issuing nodes. A node without issuer.file renews its certificate there.",
		example: "[node-1.example.org:7420, node-2.example.org:7420]",
		list:    func(c *Config) (*[]string, *[]cli.Origin) { return &c.IssuingNodes, &c.issuingOrigins }},
	{key: "policy.file",
		doc: "Policy for the first start. Change it later with waxwing policy apply. Without a policy, " +
			"everything is denied.",
		example: "/etc/waxwing/policy.yaml", text: func(c *Config) *string { return &c.PolicyFile }},
	{key: "limits.record_bytes", doc: "Maximum size of an encoded record.", number: func(c *Config) *int {
		return &c.Limits.RecordBytes
	}},
	{key: "limits.batch_bytes", doc: "Maximum size of the records in one publish request.",
		number: func(c *Config) *int { return &c.Limits.BatchBytes }},
	{key: "limits.key_bytes", doc: "Maximum length of a record's key.", number: func(c *Config) *int {
		return &c.Limits.KeyBytes
	}},
	{key: "limits.header_bytes", doc: "Maximum total length of the names and values of a record's headers.",
		number: func(c *Config) *int { return &c.Limits.HeaderBytes }},
	{key: "limits.header_count", doc: "Maximum number of headers of a record.", number: func(c *Config) *int {
		return &c.Limits.HeaderCount
	}},
	{key: "limits.connections", doc: "Maximum number of client connections.", number: func(c *Config) *int {
		return &c.Limits.Connections
	}},
	{key: "limits.connections_per_identity", doc: "Maximum number of connections of one identity.",
		number: func(c *Config) *int {
			return &c.Limits.ConnectionsPerIdentity
		}},
	{key: "limits.connects_per_second", doc: "Maximum number of new connections of one identity per second.",
		number: func(c *Config) *int { return &c.Limits.ConnectsPerSecond }},
	{key: "limits.in_flight_bytes", doc: "Maximum size of the unanswered publishes of one identity.",
		number: func(c *Config) *int { return &c.Limits.InFlightBytes }},
	{key: "limits.window_bytes",
		doc:    "Maximum size of the unanswered publishes of one connection. Beyond this, the broker stops reading from it.",
		number: func(c *Config) *int { return &c.Limits.WindowBytes }},
	{key: "limits.handshakes_at_once", doc: "Maximum number of unfinished TLS handshakes.",
		number: func(c *Config) *int {
			return &c.Limits.HandshakesAtOnce
		}},
	{key: "limits.handshakes_per_second", doc: "Maximum number of new TLS handshakes per second.",
		number: func(c *Config) *int {
			return &c.Limits.HandshakesPerSecond
		}},
	{key: "limits.subscriptions", doc: "Maximum number of subscriptions of one connection.",
		number: func(c *Config) *int {
			return &c.Limits.Subscriptions
		}},
	{key: "limits.partitions_per_subscription", doc: "Maximum number of partitions that a new subscription can match.",
		number: func(c *Config) *int { return &c.Limits.PartitionsPerSubscription }},
	{key: "limits.topics", doc: "Maximum number of topics.", number: func(c *Config) *int { return &c.Limits.Topics }},
	{key: "limits.partitions", doc: "Maximum number of partitions of all topics together.",
		number: func(c *Config) *int {
			return &c.Limits.Partitions
		}},
	{key: "storage.segment_bytes",
		doc:    "A segment is sealed, and the next one started, at this size. A starting node replays about one segment.",
		number: func(c *Config) *int { return &c.SegmentBytes }},
	{key: "storage.segment_age", doc: "A segment that contains data is sealed after this time, even if it is small.",
		def:  "1h",
		text: func(c *Config) *string { return &c.SegmentAge }},
	{key: "storage.retention_interval", doc: "How often the limits of topics (age, bytes, records) are applied.",
		def: "10s", text: func(c *Config) *string { return &c.RetainEvery }},
	{key: "storage.guard_bytes",
		doc: "Publishes are refused when less than this is free on the disk. 0 = a tenth of the disk, but at least three " +
			"segments plus the space that the raft log and the segments need.",
		number: func(c *Config) *int { return &c.GuardBytes }},
	{key: "storage.stall_reject",
		doc: "When a write to the raft log takes longer than this, publishes are refused until it has finished.",
		def: "5s", text: func(c *Config) *string { return &c.StallReject }},
	{key: "storage.stall_end",
		doc: "When a write to the raft log takes longer than this, the broker exits. Increase it for disks that " +
			"sometimes pause.", def: "10s", text: func(c *Config) *string { return &c.StallEnd }},
	{key: "storage.scrub_bytes_per_second",
		doc: "Maximum rate at which sealed segments are read in the background to check them.",
		number: func(c *Config) *int {
			return &c.ScrubRate
		}},
	{key: "storage.scrub_interval",
		doc: "How often each sealed segment is checked. A restart does not reset the schedule.",
		def: "24h", text: func(c *Config) *string { return &c.ScrubInterval }},
	{key: "log.level", doc: "Log level: debug, info, warn or error.", def: "info", text: func(c *Config) *string {
		return &c.LogLevel
	}},
	{key: "log.format", doc: "Log format: text, json, or auto (text on a terminal, JSON otherwise).", def: "auto",
		text: func(c *Config) *string { return &c.LogFormat }},
	{key: "audit.file", doc: "Audit log in JSON lines: a file (default: audit.log in node.data_dir), stderr, or off.",
		example: "/var/log/waxwing/audit.log", text: func(c *Config) *string { return &c.AuditFile }},
	{key: "audit.file_bytes",
		doc: "When the audit file reaches this size, it is renamed to FILE.1 and replaces the previous FILE.1. 0 = never; " +
			"use this with logrotate (SIGHUP reopens the file).", number: func(c *Config) *int { return &c.AuditBytes }},
}

// segmentBytesMax keeps Badger's value log below its limit of 2 GiB.
const segmentBytesMax = 1 << 30

// Duration parses a duration that check has validated.
func Duration(text string) time.Duration {
	d, _ := time.ParseDuration(text)
	return d
}

// Keys that are lists of mappings.
const (
	rulesKey   = "identity.rules"
	issuersKey = "identity.issuers"
)

// Values of tls.crl_expired.
const (
	CRLAccept = "accept"
	CRLRefuse = "refuse"
)

// env is the name of the environment variable.
func (s *setting) env() string {
	return "WAXWING_" + strings.ToUpper(strings.ReplaceAll(s.key, ".", "_"))
}

// flag is the name of the flag.
func (s *setting) flag() string { return strings.NewReplacer(".", "-", "_", "-").Replace(s.key) }

// get returns the value as text.
func (s *setting) get(c *Config) string {
	switch {
	case s.number != nil:
		return strconv.Itoa(*s.number(c))
	case s.list != nil:
		items, _ := s.list(c)
		return strings.Join(*items, ",")
	}
	return *s.text(c)
}

// set parses and stores a value. Commas separate the items of a list.
func (s *setting) set(c *Config, text string, from cli.Origin) error {
	switch {
	case s.number != nil:
		n, err := strconv.Atoi(text)
		if err != nil {
			return &cli.ValueError{At: from, Text: fmt.Sprintf("%s: %q is not a whole number", s.key, text)}
		}
		*s.number(c) = n
	case s.list != nil:
		s.clear(c)
		for item := range strings.SplitSeq(text, ",") {
			if item = strings.TrimSpace(item); item != "" {
				s.add(c, item, from)
			}
		}
	default:
		*s.text(c) = text
	}
	c.origins[s.key] = from
	return nil
}

// clear empties a list.
func (s *setting) clear(c *Config) {
	items, origins := s.list(c)
	*items, *origins = nil, nil
}

// add appends an item to a list.
func (s *setting) add(c *Config, item string, from cli.Origin) {
	items, origins := s.list(c)
	*items, *origins = append(*items, item), append(*origins, from)
}

// Default returns the default configuration.
func Default() *Config {
	c := &Config{Limits: session.DefaultLimits(), SegmentBytes: storage.SegmentBytesDefault,
		ScrubRate: storage.ScrubBytesPerSecondDefault, AuditBytes: cli.AuditBytesDefault,
		origins: map[string]cli.Origin{rulesKey: {Text: "default"},
			issuersKey: {Text: "default"}}}
	for i := range settings {
		s := &settings[i]
		c.origins[s.key] = cli.Origin{Text: "default"}
		if s.text != nil {
			*s.text(c) = s.def
		}
	}
	return c
}
