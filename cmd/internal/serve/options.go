package serve

import (
	"cmp"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/cmd/internal/policy"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/storage"
)

// NodeOptions converts a checked configuration into the options of a node.
func NodeOptions(version string, c *config.Config, log *slog.Logger, fail func(error)) node.Options {
	o := node.Options{
		ID: c.NodeID, DataDir: c.DataDir, Version: version, Zone: c.Zone,
		Listen: node.Addresses{Client: c.ListenClient, Peer: c.ListenPeer, HTTPS: c.ListenHTTPS,
			Kafka: c.ListenKafka, SecondKafka: c.ListenSecondKafka},
		AdvertiseKafka:  c.AdvertiseKafka,
		AdvertiseClient: c.AdvertiseClient,
		Identity:        c.Identity(),
		IssuingNodes:    c.IssuingNodes,
		IssuerHosts:     c.IssuerHosts,
		Storage: storage.Options{SegmentBytes: int64(c.SegmentBytes), GuardBytes: uint64(c.GuardBytes),
			ScrubBytesPerSecond: int64(c.ScrubRate), ScrubInterval: config.Duration(c.ScrubInterval)},
		Replica: cluster.Options{SegmentBytes: int64(c.SegmentBytes), SegmentAge: config.Duration(c.SegmentAge),
			RetainEvery: config.Duration(c.RetainEvery), StallReject: config.Duration(c.StallReject),
			StallEnd: config.Duration(c.StallEnd), EraseWithin: config.Duration(c.EraseWithin), Archive: c.Archive()},
		Peers: peerOptions(c), Limits: c.Limits, Audit: auditOptions(c), Logger: log, OnFatal: fail,
	}

	o.RenewedExternally = c.Renewal == config.RenewalExternal
	o.AdvertiseSecondKafka = c.AdvertiseSecondKafka
	o.SpreadKafkaReads = c.SpreadReads == "true"
	o.Kafka.PublisherHeader = c.PublisherHeader == "true"

	// In the configuration, 0 means no delay. In the options, 0 means the default, and a negative value means no delay.
	o.Kafka.InitialRebalanceDelay = cmp.Or(config.Duration(c.RebalanceDelay), -1)
	o.Kafka.ConsumerSessionTimeout = config.Duration(c.ConsumerSession)
	o.Kafka.TransactionTimeoutMax = config.Duration(c.TransactionMax)
	if c.PolicyFile != "" {
		o.FirstPolicy = func() ([]byte, error) { return readPolicy(c.PolicyFile) }
	}
	if c.PolicyReload == "true" {
		o.PolicyFile = c.PolicyFile
	}
	return o
}

// peerOptions returns nil for a single node.
func peerOptions(c *config.Config) *cluster.PeerOptions {
	if len(c.Join) == 0 {
		return nil
	}

	p := &cluster.PeerOptions{BootstrapExpect: c.BootstrapExpect, Election: config.Duration(c.Election),
		ReplaceLost: c.ReplaceLost == "true", AcceptNew: c.AcceptNew == "true"}
	for _, item := range c.Join {
		member, _ := config.ParseNode(item) // checked with the rest of the configuration
		p.Join = append(p.Join, member)
	}

	// A node that cluster.join does not list is not a founder. It joins an existing cluster, and must not bootstrap one.
	if !slices.ContainsFunc(p.Join, func(n cluster.Node) bool { return n.ID == c.NodeID }) {
		p.Join = append(p.Join, cluster.Node{ID: c.NodeID, Address: c.AdvertisePeer})
		p.BootstrapExpect = 0
	}
	return p
}

// auditOptions returns nil if there is no audit log.
func auditOptions(c *config.Config) *audit.Options {
	o := &audit.Options{File: cmp.Or(c.AuditFile, filepath.Join(c.DataDir, cli.AuditFile)),
		BytesMax: int64(c.AuditBytes), ChangesAge: config.Duration(c.AuditChangesAge)}
	switch c.AuditFile {
	case "off":
		return nil
	case "stderr":
		// The audit log has a queue of its own. Behind that of the other lines, it could not count what it has lost.
		o.File, o.Writer = "", os.Stderr
	}
	return o
}

// readPolicy reads and checks the policy for the first start.
func readPolicy(file string) ([]byte, error) {
	doc, err := safefile.ReadFile(file)
	if err != nil {
		return nil, cli.UsageError("policy.file: %w", err)
	}
	_, err = policy.Compile(file, doc)
	return doc, err
}

// ReadyOf returns what the process announces once the node serves.
func ReadyOf(n *node.Node, id string) launch.Ready {
	return launch.Ready{PID: os.Getpid(), Node: id, Client: n.ClientAddr(), Peer: n.PeerAddr(), HTTPS: n.HTTPSAddr(),
		Kafka: n.KafkaAddr()}
}
