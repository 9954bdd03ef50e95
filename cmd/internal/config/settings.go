package config

import (
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/storage"
)

// settings has all keys except identity.rules and identity.issuers, which are lists of mappings.
func (c *Config) settings() []setting {
	return slices.Concat(c.nodeSettings(), c.securitySettings(), c.limitSettings(), c.storageSettings(),
		c.archiveSettings(), c.logSettings())
}

func durationText(d time.Duration) string { return units.Duration(d).String() }

func (c *Config) nodeSettings() []setting {
	return []setting{
		{key: "node.id", text: &c.NodeID, required: true, example: "node-1",
			doc: "Node name, which must match the last segment of the identity in its certificate. It cannot change once the " +
				"node has data."},
		{key: "node.data_dir", text: &c.DataDir, required: true, example: "/var/lib/waxwing",
			doc: "Data directory for the Raft log and the records. It must not be shared with another node."},
		{key: "node.zone", text: &c.Zone, example: "eu-west-1a",
			doc: "Availability zone or rack. Kafka consumers whose client.rack matches read from a node in this zone."},
		{key: "node.memory_bytes", number: &c.Limits.MemoryBytes,
			doc: "Memory limit, at least 256 MiB. Caches, queues and limits are reduced to fit. The cgroup limit applies if " +
				"it is lower or if this is 0."},
		{key: "trust_domain", text: &c.TrustDomain, required: true, example: "example.org",
			doc: "SPIFFE trust domain. Certificates from other trust domains are rejected."},
		{key: "listen.client", text: &c.ListenClient, defaultText: ":" + cli.ClientPort,
			doc: "Listen address for native clients."},
		{key: "listen.peer", text: &c.ListenPeer, defaultText: ":" + cli.PeerPort,
			doc: "Listen address for other nodes; empty disables it. A single node refuses all connections on it."},
		{key: "listen.https", text: &c.ListenHTTPS, defaultText: ":7422",
			doc: "Listen address (mTLS) for the HTTPS API, web UI, metrics and health checks; empty disables it."},
		{key: "listen.kafka", text: &c.ListenKafka, example: "0.0.0.0:9093",
			doc: "Listen address (mTLS) for Kafka clients; empty disables it."},
		{key: "advertise.client", text: &c.AdvertiseClient, example: "node-1.example.org:7420",
			doc: "HOST:PORT at which clients reach this node (default: listen.client; if that has no host, the " +
				"node's host in cluster.join or in its certificate)."},
		{key: "advertise.peer", text: &c.AdvertisePeer, example: "node-1.example.org:7421",
			doc: "HOST:PORT at which other nodes reach this node."},
		{key: "advertise.kafka", text: &c.AdvertiseKafka, example: "node-1.example.org:9093",
			doc: "HOST:PORT at which Kafka clients reach this node (default: listen.kafka, with the host of " +
				"advertise.client)."},
		{key: "kafka.publisher_header", text: &c.PublisherHeader, defaultText: "false",
			doc: "Add the header waxwing-publisher, with the publisher's verified identity, to records that Kafka clients " +
				"read. It must be the same on every node."},
		{key: "kafka.spread_reads", text: &c.SpreadReads, defaultText: "false",
			doc: "Spread Kafka consumers over all healthy voters, or over those in the zone of their client.rack. Set it on " +
				"every node."},
		{key: "kafka.initial_rebalance_delay", text: &c.RebalanceDelay,
			defaultText: durationText(node.KafkaRebalanceDelayDefault),
			doc: "How long an empty Kafka group waits for further members after each join, so that consumers that start " +
				"together cause one rebalance. 0s disables the wait."},
		{key: "kafka.consumer_session_timeout", text: &c.ConsumerSession,
			defaultText: durationText(node.KafkaConsumerSessionDefault),
			doc: "How long a Kafka consumer with group.protocol=consumer keeps its partitions without a heartbeat, " +
				"from 2s to 30m. Classic consumers choose their own session.timeout.ms."},
		{key: "kafka.transaction_timeout_max", text: &c.TransactionMax,
			defaultText: durationText(node.KafkaTransactionMaxDefault),
			doc: "Maximum transaction.timeout.ms that a Kafka producer may request, up to 12h. An open transaction delays the " +
				"readers of its partitions."},
		{key: "cluster.bootstrap_expect", number: &c.BootstrapExpect,
			doc: "Number of nodes that form a new cluster, equal to the length of cluster.join. 0 means a single node or, " +
				"with cluster.join, a node that joins an existing cluster. It is ignored once the node has data."},
		{key: "cluster.join", list: &c.Join,
			example: "[node-1@node-1.example.org:7421, node-2@node-2.example.org:7421, node-3@node-3.example.org:7421]",
			doc: "Nodes that form a new cluster, including this one, as ID@HOST:PORT with their peer ports. Use the same list " +
				"on every node. A node that joins later lists itself and at least one member. With advertise.peer it may omit " +
				"itself, and then ignores cluster.bootstrap_expect."},
		{key: "cluster.replace_lost_nodes", text: &c.ReplaceLost, defaultText: "false",
			doc: "Automatically replace a member that returns with an empty data directory, without 'waxwing cluster " +
				"replace'. It must be the same on every node."},
		{key: "cluster.accept_new_nodes", text: &c.AcceptNew, defaultText: "false",
			doc: "Let a node with an empty data directory and a broker certificate join without 'waxwing cluster join', " +
				"unless its name was removed earlier. It must be the same on every node."},
		{key: "cluster.election_timeout", text: &c.Election, defaultText: durationText(cluster.ElectionDefault),
			doc: "Time without leader contact after which nodes start an election, or 80% of it if the leader's process has " +
				"exited. It must be the same on every node. Increase it for distant nodes."},
	}
}

func (c *Config) securitySettings() []setting {
	return []setting{
		{key: "tls.cert", text: &c.TLSCert, required: true, example: "/etc/waxwing/node-1.crt",
			doc: "Node certificate followed by its intermediates (PEM). Its identity is spiffe://TRUST-DOMAIN/broker/NODE."},
		{key: "tls.key", text: &c.TLSKey, required: true, example: "/etc/waxwing/node-1.key",
			doc: "Node private key (PEM). It must not be readable by other users."},
		{key: "tls.server_cert", text: &c.TLSServerCert, example: "/etc/waxwing/public.crt",
			doc: "Certificate chain from any CA (PEM) to present to clients instead of tls.cert. If every node has one, " +
				"tls.cert needs only clientAuth."},
		{key: "tls.server_key", text: &c.TLSServerKey, example: "/etc/waxwing/public.key",
			doc: "Private key for tls.server_cert (PEM)."},
		{key: "tls.client_usage", text: &c.ClientUsage, defaultText: UsageRequired,
			doc: "With required, client certificates need the extended key usage clientAuth. With optional, no usage or the " +
				"usage 'any' is also accepted, so such a server certificate works as a client certificate."},
		{key: "tls.key_mode", text: &c.KeyMode, defaultText: cli.KeyModePrivate,
			doc: "With private, only the owner and group may have read access to key files. With any, world-readable keys are " +
				"accepted, as containers often mount them."},
		{key: "tls.renewal", text: &c.Renewal, defaultText: RenewalAuto,
			doc: "With auto, the node renews a certificate from Waxwing's CA through issuer.file or issuer.nodes, or reports " +
				"that it cannot. With external, another program renews it, and the node never writes tls.cert, tls.key or tls.ca."},
		{key: "tls.ca", text: &c.TLSCA, required: true, example: "/etc/waxwing/roots.crt",
			doc: "Root certificates (PEM) to which client and node certificates must chain."},
		{key: "tls.workload_api", text: &c.WorkloadAPI, example: "unix:///run/spire/agent.sock",
			doc: "Address of a SPIFFE Workload API, such as a SPIRE agent. It replaces tls.cert, tls.key and tls.ca."},
		{key: "tls.crl", text: &c.TLSCRL, example: "/etc/waxwing/crl.pem",
			doc: "Certificate revocation lists (CRLs) of the roots and their intermediates, in PEM or DER. The file is " +
				"reloaded when it changes."},
		{key: "tls.crl_urls", list: &c.CRLURLs, example: "[http://vault.example.org:8200/v1/pki/issuer/first/crl/der]",
			doc: "URLs of further CRLs, fetched every 30 s. The newest CRL per issuer and URL is cached in crl/ in the data " +
				"directory."},
		{key: "tls.crl_expired", text: &c.CRLExpired, defaultText: CRLAccept,
			doc: "Whether to accept or refuse clients while their issuer's CRL is past its next update."},
		{key: "issuer.file", text: &c.IssuerFile, example: "/etc/waxwing/issuer.pem",
			doc: "Encrypted issuing key from 'waxwing pki export'. It lets this node enroll clients and nodes and renew their " +
				"certificates, including its own (see tls.renewal)."},
		{key: "issuer.passphrase_file", text: &c.IssuerPassphrase, example: "/run/secrets/issuer-passphrase",
			doc: "File that contains the passphrase for issuer.file. It must be outside node.data_dir."},
		{key: "issuer.hosts", list: &c.IssuerHosts, example: `["*.brokers.example.org", 10.0.0.0/8]`,
			doc: "Host names and addresses that this node may certify for other nodes, besides those in its own certificate. " +
				"\"*\" allows all that the issuing CA permits."},
		{key: "issuer.nodes", list: &c.IssuingNodes,
			example: "[node-1.example.org:7420, node-2.example.org:7420]",
			doc: "Client addresses of the issuing nodes. If it is set, a node without issuer.file renews its certificate at " +
				"the current voters, and falls back to these addresses."},
		{key: "policy.file", text: &c.PolicyFile, example: "/etc/waxwing/policy.yaml",
			doc: "Policy for a new cluster. Edits take effect when a voter starts or receives SIGHUP, unless the policy was " +
				"changed by other means. Without a policy, everything is denied."},
		{key: "policy.reload", text: &c.PolicyReload, defaultText: "true",
			doc: "Apply edits to policy.file. If false, the file is used only for the first start."},
	}
}

func (c *Config) limitSettings() []setting {
	return []setting{
		{key: "limits.record_bytes", number: &c.Limits.RecordBytes,
			doc: "Maximum message size: one encoded record, including its key and headers. The default is capped at " +
				"limits.batch_bytes."},
		{key: "limits.batch_bytes", number: &c.Limits.BatchBytes,
			doc: "Maximum size of the records in one publish request. The default is capped at limits.window_bytes, and " +
				"reduced on nodes with less than 704 MiB of memory."},
		{key: "limits.connections", number: &c.Limits.Connections,
			doc: "Maximum number of client connections."},
		{key: "limits.connections_per_identity", number: &c.Limits.ConnectionsPerIdentity,
			doc: "Maximum number of connections per identity."},
		{key: "limits.connects_per_second", number: &c.Limits.ConnectsPerSecond,
			doc: "Maximum number of new connections per identity per second."},
		{key: "limits.in_flight_bytes", number: &c.Limits.InFlightBytes,
			doc: "Maximum size of an identity's outstanding publishes, and of its unread responses."},
		{key: "limits.window_bytes", number: &c.Limits.WindowBytes,
			doc: "Maximum size of a connection's outstanding publishes. Beyond it, the broker stops reading from the " +
				"connection."},
		{key: "limits.handshakes_at_once", number: &c.Limits.HandshakesAtOnce,
			doc: "Maximum number of concurrent TLS handshakes per port."},
		{key: "limits.handshakes_per_second", number: &c.Limits.HandshakesPerSecond,
			doc: "Maximum number of new TLS handshakes per port per second."},
		{key: "limits.failures_per_second", number: &c.Limits.FailuresPerSecond,
			doc: "Failed requests per identity per second beyond which the offending connections are throttled."},
		{key: "limits.changes_per_day", number: &c.Limits.ChangesPerDay,
			doc: "Maximum number of changes, such as new topics, per non-admin identity, node and day."},
		{key: "limits.subscriptions", number: &c.Limits.Subscriptions,
			doc: "Maximum number of subscriptions, group memberships and responders per connection."},
		{key: "limits.partitions_per_subscription", number: &c.Limits.PartitionsPerSubscription,
			doc: "Maximum number of partitions that a new subscription can match."},
		{key: "limits.topics", number: &c.Limits.Topics,
			doc: "Maximum number of topics. One identity may create half of them."},
		{key: "limits.partitions", number: &c.Limits.Partitions,
			doc: "Maximum number of partitions across all topics. One identity may create half of them."},
	}
}

func (c *Config) storageSettings() []setting {
	return []setting{
		{key: "storage.segment_bytes", number: &c.SegmentBytes,
			doc: "Size at which a segment is sealed. A starting node replays about one segment. 0 selects 1/64 of the disk, " +
				"from 4 to 256 MiB, and above 64 MiB at most 1/16 of the retained data. A cluster uses the smallest size among " +
				"its nodes."},
		{key: "storage.segment_age", text: &c.SegmentAge, defaultText: durationText(cluster.SegmentAgeDefault),
			doc: "Age at which a non-empty segment is sealed regardless of its size."},
		{key: "storage.retention_interval", text: &c.RetainEvery, defaultText: durationText(cluster.RetainEveryDefault),
			doc: "How often topic retention limits (age, bytes, records) are enforced."},
		{key: "storage.erase_within", text: &c.EraseWithin, defaultText: "24h",
			doc: "Deadline for erasing deleted, expired and compacted records from the disks of all running nodes: at least " +
				"1m, or off. Affected segments are rewritten up to twice per period."},
		{key: "storage.guard_bytes", number: &c.GuardBytes,
			doc: "Free disk space below which publishes are rejected. 0 selects a tenth of the disk, but at least three " +
				"segments plus the space that the Raft log and the segments need."},
		{key: "storage.stall_reject", text: &c.StallReject, defaultText: durationText(cluster.StallRejectDefault),
			doc: "If a Raft log write takes longer than this, publishes are rejected until it completes."},
		{key: "storage.stall_end", text: &c.StallEnd, defaultText: durationText(cluster.StallEndDefault),
			doc: "If a Raft log write takes longer than this, the broker exits. Increase it for disks that pause occasionally."},
		{key: "storage.scrub_bytes_per_second", number: &c.ScrubRate,
			doc: "Maximum read rate of the scrub, which verifies sealed segments in the background."},
		{key: "storage.scrub_interval", text: &c.ScrubInterval, defaultText: durationText(storage.ScrubIntervalDefault),
			doc: "How often each sealed segment is verified. A restart does not reset the schedule."},
		{key: "encryption.key_file", text: &c.Keys.File, example: "/etc/waxwing/data.keys",
			doc: "Enables encryption at rest. The file holds one base64-encoded 32-byte key per line, the current key first. " +
				"All nodes need the same keys. When the file changes, it is reloaded and old data is rewritten."},
		{key: "encryption.key_command", list: &c.Keys.Command, example: "[/usr/local/bin/fetch-keys, waxwing]",
			doc: "Alternative to encryption.key_file: a program, with arguments, that prints the keys in the same format, for " +
				"example from a KMS. It runs at startup and on SIGHUP."},
	}
}

func (c *Config) archiveSettings() []setting {
	return []setting{
		{key: "archive.url", text: &c.ArchiveURL, example: "s3://bucket/prefix",
			doc: "Location of the continuous archive for point-in-time recovery: s3://BUCKET/PREFIX, or a file:///DIRECTORY " +
				"that all nodes share; empty disables it. It must be the same on every node. S3 credentials come from the " +
				"standard AWS variables, files or roles. Before changing it, copy tier/, which holds the only copy of tiered " +
				"records."},
		{key: "archive.recipients", list: &c.ArchiveKeys, example: "[age1...]",
			doc: "Public age keys for which the archive is encrypted. Any of their private keys can restore it, so keep those " +
				"off the nodes."},
		{key: "archive.keep", text: &c.ArchiveKeep, defaultText: "7d",
			doc: "Recovery window, at least 1m. Older objects are deleted, so deleted records remain in the archive for about " +
				"this long."},
		{key: "archive.upload_every", text: &c.ArchiveUpload, defaultText: durationText(cluster.ArchiveUploadEveryDefault),
			doc: "How often the leader uploads new entries, from 100ms to 1m. A restore can lose this much (the RPO). Each " +
				"upload is a billable request: 2.6 million a month at 1s."},
		{key: "archive.check_every", text: &c.ArchiveCheck, defaultText: durationText(cluster.ArchiveCheckEveryDefault),
			doc: "How often the leader downloads and verifies the archived segments that it still needs, at up to 8 MiB/s. " +
				"The minimum is 1m."},
	}
}

func (c *Config) logSettings() []setting {
	return []setting{
		{key: "log.level", text: &c.LogLevel, defaultText: "info",
			doc: "Log level: debug, info, warn or error."},
		{key: "log.format", text: &c.LogFormat, defaultText: "auto",
			doc: "Log format: text, json, or auto (text on a terminal, JSON otherwise)."},
		{key: "audit.file", text: &c.AuditFile, example: "/var/log/waxwing/audit.log",
			doc: "Destination of the audit log (JSON lines): a file (default: audit.log in node.data_dir), stderr, or off."},
		{key: "audit.file_bytes", number: &c.AuditBytes,
			doc: "Size at which the audit file is rotated to FILE.1, replacing the previous FILE.1. Use 0 to disable " +
				"rotation, for example with logrotate (SIGHUP reopens the file)."},
		{key: "audit.changes_max_age", text: &c.AuditChangesAge, defaultText: "400d",
			doc: "Retention of the signed change audit log (audit/ in node.data_dir): a duration, or forever. The log has no " +
				"size limit."},
	}
}
