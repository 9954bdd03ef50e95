# Configuration of a Waxwing broker. Precedence: flag, environment, this file, default.
# Check it with: waxwing config check FILE

# format of this file
version: 1

node:
  # Node name, which must match the last segment of the identity in its certificate. It cannot change once the node has data. (WAXWING_NODE_ID)
  id: node-1
  # Data directory for the Raft log and the records. It must not be shared with another node. (WAXWING_NODE_DATA_DIR)
  data_dir: /var/lib/waxwing
  # Availability zone or rack. Kafka consumers whose client.rack matches read from a node in this zone. (WAXWING_NODE_ZONE)
  # zone: eu-west-1a
  # Memory limit, at least 256 MiB. Caches, queues and limits are reduced to fit. The cgroup limit applies if it is lower or if this is 0. (WAXWING_NODE_MEMORY_BYTES)
  # memory_bytes: 0

# SPIFFE trust domain. Certificates from other trust domains are rejected. (WAXWING_TRUST_DOMAIN)
trust_domain: example.org

listen:
  # Listen address for native clients. (WAXWING_LISTEN_CLIENT)
  # client: :7420
  # Listen address for other nodes; empty disables it. A single node refuses all connections on it. (WAXWING_LISTEN_PEER)
  # peer: :7421
  # Listen address (mTLS) for the HTTPS API, web UI, metrics and health checks; empty disables it. (WAXWING_LISTEN_HTTPS)
  # https: :7422
  # Listen address (mTLS) for Kafka clients; empty disables it. (WAXWING_LISTEN_KAFKA)
  # kafka: 0.0.0.0:9093

advertise:
  # HOST:PORT at which clients reach this node (default: listen.client; if that has no host, the node's host in cluster.join or in its certificate). (WAXWING_ADVERTISE_CLIENT)
  # client: node-1.example.org:7420
  # HOST:PORT at which other nodes reach this node. (WAXWING_ADVERTISE_PEER)
  # peer: node-1.example.org:7421
  # HOST:PORT at which Kafka clients reach this node (default: listen.kafka, with the host of advertise.client). (WAXWING_ADVERTISE_KAFKA)
  # kafka: node-1.example.org:9093

kafka:
  # Add the header waxwing-publisher, with the publisher's verified identity, to records that Kafka clients read. It must be the same on every node. (WAXWING_KAFKA_PUBLISHER_HEADER)
  # publisher_header: false
  # Spread Kafka consumers over all healthy voters, or over those in the zone of their client.rack. Set it on every node. (WAXWING_KAFKA_SPREAD_READS)
  # spread_reads: false
  # How long an empty Kafka group waits for further members after each join, so that consumers that start together cause one rebalance. 0s disables the wait. (WAXWING_KAFKA_INITIAL_REBALANCE_DELAY)
  # initial_rebalance_delay: 3s
  # How long a Kafka consumer with group.protocol=consumer keeps its partitions without a heartbeat, from 2s to 30m. Classic consumers choose their own session.timeout.ms. (WAXWING_KAFKA_CONSUMER_SESSION_TIMEOUT)
  # consumer_session_timeout: 45s
  # Maximum transaction.timeout.ms that a Kafka producer may request, up to 12h. An open transaction delays the readers of its partitions. (WAXWING_KAFKA_TRANSACTION_TIMEOUT_MAX)
  # transaction_timeout_max: 1h

cluster:
  # Number of nodes that form a new cluster, equal to the length of cluster.join. 0 means a single node or, with cluster.join, a node that joins an existing cluster. It is ignored once the node has data. (WAXWING_CLUSTER_BOOTSTRAP_EXPECT)
  # bootstrap_expect: 0
  # Nodes that form a new cluster, including this one, as ID@HOST:PORT with their peer ports. Use the same list on every node. A node that joins later lists itself and at least one member. With advertise.peer it may omit itself, and then ignores cluster.bootstrap_expect. (WAXWING_CLUSTER_JOIN)
  # join: [node-1@node-1.example.org:7421, node-2@node-2.example.org:7421, node-3@node-3.example.org:7421]
  # Automatically replace a member that returns with an empty data directory, without 'waxwing cluster replace'. It must be the same on every node. (WAXWING_CLUSTER_REPLACE_LOST_NODES)
  # replace_lost_nodes: false
  # Let a node with an empty data directory and a broker certificate join without 'waxwing cluster join', unless its name was removed earlier. It must be the same on every node. (WAXWING_CLUSTER_ACCEPT_NEW_NODES)
  # accept_new_nodes: false
  # Time without leader contact after which nodes start an election, or 80% of it if the leader's process has exited. It must be the same on every node. Increase it for distant nodes. (WAXWING_CLUSTER_ELECTION_TIMEOUT)
  # election_timeout: 1s

tls:
  # Node certificate followed by its intermediates (PEM). Its identity is spiffe://TRUST-DOMAIN/broker/NODE. (WAXWING_TLS_CERT)
  cert: /etc/waxwing/node-1.crt
  # Node private key (PEM). It must not be readable by other users. (WAXWING_TLS_KEY)
  key: /etc/waxwing/node-1.key
  # Certificate chain from any CA (PEM) to present to clients instead of tls.cert. If every node has one, tls.cert needs only clientAuth. (WAXWING_TLS_SERVER_CERT)
  # server_cert: /etc/waxwing/public.crt
  # Private key for tls.server_cert (PEM). (WAXWING_TLS_SERVER_KEY)
  # server_key: /etc/waxwing/public.key
  # With required, client certificates need the extended key usage clientAuth. With optional, no usage or the usage 'any' is also accepted, so such a server certificate works as a client certificate. (WAXWING_TLS_CLIENT_USAGE)
  # client_usage: required
  # With private, only the owner and group may have read access to key files. With any, world-readable keys are accepted, as containers often mount them. (WAXWING_TLS_KEY_MODE)
  # key_mode: private
  # With auto, the node renews a certificate from Waxwing's CA through issuer.file or issuer.nodes, or reports that it cannot. With external, another program renews it, and the node never writes tls.cert, tls.key or tls.ca. (WAXWING_TLS_RENEWAL)
  # renewal: auto
  # Root certificates (PEM) to which client and node certificates must chain. (WAXWING_TLS_CA)
  ca: /etc/waxwing/roots.crt
  # Address of a SPIFFE Workload API, such as a SPIRE agent. It replaces tls.cert, tls.key and tls.ca. (WAXWING_TLS_WORKLOAD_API)
  # workload_api: unix:///run/spire/agent.sock
  # Certificate revocation lists (CRLs) of the roots and their intermediates, in PEM or DER. The file is reloaded when it changes. (WAXWING_TLS_CRL)
  # crl: /etc/waxwing/crl.pem
  # URLs of further CRLs, fetched every 30 s. The newest CRL per issuer and URL is cached in crl/ in the data directory. (WAXWING_TLS_CRL_URLS)
  # crl_urls: [http://vault.example.org:8200/v1/pki/issuer/first/crl/der]
  # Whether to accept or refuse clients while their issuer's CRL is past its next update. (WAXWING_TLS_CRL_EXPIRED)
  # crl_expired: accept

issuer:
  # Encrypted issuing key from 'waxwing pki export'. It lets this node enroll clients and nodes and renew their certificates, including its own (see tls.renewal). (WAXWING_ISSUER_FILE)
  # file: /etc/waxwing/issuer.pem
  # File that contains the passphrase for issuer.file. It must be outside node.data_dir. (WAXWING_ISSUER_PASSPHRASE_FILE)
  # passphrase_file: /run/secrets/issuer-passphrase
  # Host names and addresses that this node may certify for other nodes, besides those in its own certificate. "*" allows all that the issuing CA permits. (WAXWING_ISSUER_HOSTS)
  # hosts: ["*.brokers.example.org", 10.0.0.0/8]
  # Client addresses of the issuing nodes. If it is set, a node without issuer.file renews its certificate at the current voters, and falls back to these addresses. (WAXWING_ISSUER_NODES)
  # nodes: [node-1.example.org:7420, node-2.example.org:7420]

policy:
  # Policy for a new cluster. Edits take effect when a voter starts or receives SIGHUP, unless the policy was changed by other means. Without a policy, everything is denied. (WAXWING_POLICY_FILE)
  # file: /etc/waxwing/policy.yaml
  # Apply edits to policy.file. If false, the file is used only for the first start. (WAXWING_POLICY_RELOAD)
  # reload: true

limits:
  # Maximum message size: one encoded record, including its key and headers. The default is capped at limits.batch_bytes. (WAXWING_LIMITS_RECORD_BYTES)
  # record_bytes: 8388608
  # Maximum size of the records in one publish request. The default is capped at limits.window_bytes, and reduced on nodes with less than 704 MiB of memory. (WAXWING_LIMITS_BATCH_BYTES)
  # batch_bytes: 8388608
  # Maximum number of client connections. (WAXWING_LIMITS_CONNECTIONS)
  # connections: 10000
  # Maximum number of connections per identity. (WAXWING_LIMITS_CONNECTIONS_PER_IDENTITY)
  # connections_per_identity: 5000
  # Maximum number of new connections per identity per second. (WAXWING_LIMITS_CONNECTS_PER_SECOND)
  # connects_per_second: 1000
  # Maximum size of an identity's outstanding publishes, and of its unread responses. (WAXWING_LIMITS_IN_FLIGHT_BYTES)
  # in_flight_bytes: 67108864
  # Maximum size of a connection's outstanding publishes. Beyond it, the broker stops reading from the connection. (WAXWING_LIMITS_WINDOW_BYTES)
  # window_bytes: 8388608
  # Maximum number of concurrent TLS handshakes per port. (WAXWING_LIMITS_HANDSHAKES_AT_ONCE)
  # handshakes_at_once: 1024
  # Maximum number of new TLS handshakes per port per second. (WAXWING_LIMITS_HANDSHAKES_PER_SECOND)
  # handshakes_per_second: 2000
  # Failed requests per identity per second beyond which the offending connections are throttled. (WAXWING_LIMITS_FAILURES_PER_SECOND)
  # failures_per_second: 100
  # Maximum number of changes, such as new topics, per non-admin identity, node and day. (WAXWING_LIMITS_CHANGES_PER_DAY)
  # changes_per_day: 10000
  # Maximum number of subscriptions, group memberships and responders per connection. (WAXWING_LIMITS_SUBSCRIPTIONS)
  # subscriptions: 256
  # Maximum number of partitions that a new subscription can match. (WAXWING_LIMITS_PARTITIONS_PER_SUBSCRIPTION)
  # partitions_per_subscription: 10000
  # Maximum number of topics. One identity may create half of them. (WAXWING_LIMITS_TOPICS)
  # topics: 100000
  # Maximum number of partitions across all topics. One identity may create half of them. (WAXWING_LIMITS_PARTITIONS)
  # partitions: 200000

storage:
  # Size at which a segment is sealed. A starting node replays about one segment. 0 selects 1/64 of the disk, from 4 to 256 MiB, and above 64 MiB at most 1/16 of the retained data. A cluster uses the smallest size among its nodes. (WAXWING_STORAGE_SEGMENT_BYTES)
  # segment_bytes: 0
  # Age at which a non-empty segment is sealed regardless of its size. (WAXWING_STORAGE_SEGMENT_AGE)
  # segment_age: 1h
  # How often topic retention limits (age, bytes, records) are enforced. (WAXWING_STORAGE_RETENTION_INTERVAL)
  # retention_interval: 10s
  # Deadline for erasing deleted, expired and compacted records from the disks of all running nodes: at least 1m, or off. Affected segments are rewritten up to twice per period. (WAXWING_STORAGE_ERASE_WITHIN)
  # erase_within: 24h
  # Free disk space below which publishes are rejected. 0 selects a tenth of the disk, but at least three segments plus the space that the Raft log and the segments need. (WAXWING_STORAGE_GUARD_BYTES)
  # guard_bytes: 0
  # If a Raft log write takes longer than this, publishes are rejected until it completes. (WAXWING_STORAGE_STALL_REJECT)
  # stall_reject: 5s
  # If a Raft log write takes longer than this, the broker exits. Increase it for disks that pause occasionally. (WAXWING_STORAGE_STALL_END)
  # stall_end: 10s
  # Maximum read rate of the scrub, which verifies sealed segments in the background. (WAXWING_STORAGE_SCRUB_BYTES_PER_SECOND)
  # scrub_bytes_per_second: 33554432
  # How often each sealed segment is verified. A restart does not reset the schedule. (WAXWING_STORAGE_SCRUB_INTERVAL)
  # scrub_interval: 1d

encryption:
  # Enables encryption at rest. The file holds one base64-encoded 32-byte key per line, the current key first. All nodes need the same keys. When the file changes, it is reloaded and old data is rewritten. (WAXWING_ENCRYPTION_KEY_FILE)
  # key_file: /etc/waxwing/data.keys
  # Alternative to encryption.key_file: a program, with arguments, that prints the keys in the same format, for example from a KMS. It runs at startup and on SIGHUP. (WAXWING_ENCRYPTION_KEY_COMMAND)
  # key_command: [/usr/local/bin/fetch-keys, waxwing]

archive:
  # Location of the continuous archive for point-in-time recovery: s3://BUCKET/PREFIX, or a file:///DIRECTORY that all nodes share; empty disables it. It must be the same on every node. S3 credentials come from the standard AWS variables, files or roles. Before changing it, copy tier/, which holds the only copy of tiered records. (WAXWING_ARCHIVE_URL)
  # url: s3://bucket/prefix
  # Public age keys for which the archive is encrypted. Any of their private keys can restore it, so keep those off the nodes. (WAXWING_ARCHIVE_RECIPIENTS)
  # recipients: [age1...]
  # Recovery window, at least 1m. Older objects are deleted, so deleted records remain in the archive for about this long. (WAXWING_ARCHIVE_KEEP)
  # keep: 7d
  # How often the leader uploads new entries, from 100ms to 1m. A restore can lose this much (the RPO). Each upload is a billable request: 2.6 million a month at 1s. (WAXWING_ARCHIVE_UPLOAD_EVERY)
  # upload_every: 1s
  # How often the leader downloads and verifies the archived segments that it still needs, at up to 8 MiB/s. The minimum is 1m. (WAXWING_ARCHIVE_CHECK_EVERY)
  # check_every: 7d

log:
  # Log level: debug, info, warn or error. (WAXWING_LOG_LEVEL)
  # level: info
  # Log format: text, json, or auto (text on a terminal, JSON otherwise). (WAXWING_LOG_FORMAT)
  # format: auto

audit:
  # Destination of the audit log (JSON lines): a file (default: audit.log in node.data_dir), stderr, or off. (WAXWING_AUDIT_FILE)
  # file: /var/log/waxwing/audit.log
  # Size at which the audit file is rotated to FILE.1, replacing the previous FILE.1. Use 0 to disable rotation, for example with logrotate (SIGHUP reopens the file). (WAXWING_AUDIT_FILE_BYTES)
  # file_bytes: 67108864
  # Retention of the signed change audit log (audit/ in node.data_dir): a duration, or forever. The log has no size limit. (WAXWING_AUDIT_CHANGES_MAX_AGE)
  # changes_max_age: 400d

# identity:
#   # Rules for certificates without a URI SAN, in order. Exactly one name in the certificate must match. The identity
#   # is then dns:NAME, email:NAME or cn:NAME.
#   rules:
#     - {from: dns, match: "*.clients.example.org"}
#   # Which issuer may certify which identities. spki is the SHA-256 of the issuer's key (spki_sha256 in the output of
#   # waxwing cert inspect). Without entries, every issuer below tls.ca may certify every identity. With entries, only
#   # the listed issuers are accepted.
#   issuers:
#     - {spki: 0a1b..., identities: ["spiffe://example.org/broker/*"]}
#     - {spki: 2c3d..., identities: ["spiffe://example.org/client/>", "dns:*"]}
