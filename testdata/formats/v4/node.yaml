# Configuration of a Waxwing broker. Precedence: flag, environment, this file, default.
# Check it with: waxwing config check FILE

# format of this file
version: 1

node:
  # Name of this node: the last segment of the identity in its certificate. It cannot change once the node has data. (WAXWING_NODE_ID)
  id: node-1
  # Folder for the raft log and the records. Only this node may use it. (WAXWING_NODE_DATA_DIR)
  data_dir: /var/lib/waxwing
  # Availability zone or rack of this node. Kafka consumers with this client.rack read from a node there. (WAXWING_NODE_ZONE)
  # zone: eu-west-1a
  # Memory that the node may use, at least 256 MiB. Caches, queues and limits are lowered to fit. The limit of the node's cgroup applies if it is lower, or if this is 0. (WAXWING_NODE_MEMORY_BYTES)
  # memory_bytes: 0

# SPIFFE trust domain. Certificates from other trust domains are refused. (WAXWING_TRUST_DOMAIN)
trust_domain: example.org

listen:
  # Address for clients. (WAXWING_LISTEN_CLIENT)
  # client: :7420
  # Address for other nodes; empty = none. A single node refuses all connections there. (WAXWING_LISTEN_PEER)
  # peer: :7421
  # Address for the HTTPS API, the web page, metrics and health checks, over mutual TLS; empty = none. (WAXWING_LISTEN_HTTPS)
  # https: :7422
  # Address for Kafka clients, over mutual TLS; empty = none. (WAXWING_LISTEN_KAFKA)
  # kafka: 0.0.0.0:9093

advertise:
  # HOST:PORT at which clients reach this node (default: listen.client; if that has no host, the node's host in cluster.join or in its certificate). (WAXWING_ADVERTISE_CLIENT)
  # client: node-1.example.org:7420
  # HOST:PORT at which other nodes reach this node. (WAXWING_ADVERTISE_PEER)
  # peer: node-1.example.org:7421
  # HOST:PORT at which Kafka clients reach this node (default: listen.kafka, with the host of advertise.client). (WAXWING_ADVERTISE_KAFKA)
  # kafka: node-1.example.org:9093

kafka:
  # true: Kafka clients get each record with the header waxwing-publisher, the verified identity of its publisher. It must be the same on every node. (WAXWING_KAFKA_PUBLISHER_HEADER)
  # publisher_header: false
  # true: Kafka consumers read from all healthy voters, or from all in the zone of their client.rack. Set it on every node. (WAXWING_KAFKA_SPREAD_READS)
  # spread_reads: false
  # How long an empty Kafka group waits for more members after each one that joins, so that consumers which start together need one rebalance. 0s = it does not wait. (WAXWING_KAFKA_INITIAL_REBALANCE_DELAY)
  # initial_rebalance_delay: 3s
  # How long a Kafka consumer with group.protocol=consumer keeps its partitions without a heartbeat, from 2s to 30m. Classic consumers choose their own session.timeout.ms. (WAXWING_KAFKA_CONSUMER_SESSION_TIMEOUT)
  # consumer_session_timeout: 45s
  # Longest transaction.timeout.ms that a Kafka producer may ask for, up to 12h. An open transaction delays the readers of its partitions. (WAXWING_KAFKA_TRANSACTION_TIMEOUT_MAX)
  # transaction_timeout_max: 1h

cluster:
  # Number of nodes that form a new cluster: as many as cluster.join lists. 0 = a single node or, with cluster.join, a node that joins an existing cluster. Ignored once the node has data. (WAXWING_CLUSTER_BOOTSTRAP_EXPECT)
  # bootstrap_expect: 0
  # Nodes that form a new cluster, including this one, as ID@HOST:PORT with their peer ports. The list is the same on every node. A node that joins later lists itself and at least one member. With advertise.peer it may leave itself out; it then ignores cluster.bootstrap_expect. (WAXWING_CLUSTER_JOIN)
  # join: [node-1@node-1.example.org:7421, node-2@node-2.example.org:7421, node-3@node-3.example.org:7421]
  # true: a member that comes back with an empty data folder is replaced without 'waxwing cluster replace'. It must be the same on every node. (WAXWING_CLUSTER_REPLACE_LOST_NODES)
  # replace_lost_nodes: false
  # true: a node with an empty data folder and a broker's certificate joins without 'waxwing cluster join', unless its name was removed before. It must be the same on every node. (WAXWING_CLUSTER_ACCEPT_NEW_NODES)
  # accept_new_nodes: false
  # Nodes elect a new leader when they have not heard from the leader for this long, or for 80% of it if the leader's process has ended. It must be the same on every node. Increase it if the nodes are far apart. (WAXWING_CLUSTER_ELECTION_TIMEOUT)
  # election_timeout: 1s

tls:
  # Certificate of this node, followed by its intermediates, PEM. Its identity is spiffe://TRUST-DOMAIN/broker/NODE. (WAXWING_TLS_CERT)
  cert: /etc/waxwing/node-1.crt
  # Private key of this node, PEM. Other users must not be able to read it. (WAXWING_TLS_KEY)
  key: /etc/waxwing/node-1.key
  # Certificate chain that clients see instead of tls.cert, from any CA, PEM. If all nodes have one, tls.cert needs only clientAuth. (WAXWING_TLS_SERVER_CERT)
  # server_cert: /etc/waxwing/public.crt
  # Private key of tls.server_cert, PEM. (WAXWING_TLS_SERVER_KEY)
  # server_key: /etc/waxwing/public.key
  # required: a client's certificate needs the extended key usage clientAuth. optional: it may also have no usage, or the usage 'any'; a server's certificate of that kind then works as a client's. (WAXWING_TLS_CLIENT_USAGE)
  # client_usage: required
  # private: only the owner and group may be able to read the key file. any: all users may, as containers often mount it. (WAXWING_TLS_KEY_MODE)
  # key_mode: private
  # auto: the node renews a certificate of Waxwing's CA with issuer.file or issuer.nodes, or reports that nothing does. external: another program renews it, and the node never writes tls.cert, tls.key or tls.ca. (WAXWING_TLS_RENEWAL)
  # renewal: auto
  # Root certificates that the certificates of clients and nodes must chain to, PEM. (WAXWING_TLS_CA)
  ca: /etc/waxwing/roots.crt
  # Address of a SPIFFE Workload API, such as a SPIRE agent. It replaces tls.cert, tls.key and tls.ca. (WAXWING_TLS_WORKLOAD_API)
  # workload_api: unix:///run/spire/agent.sock
  # Revocation lists of the roots and of the issuers below them, PEM or DER. Like the certificates, they are reloaded when the file changes. (WAXWING_TLS_CRL)
  # crl: /etc/waxwing/crl.pem
  # URLs of further revocation lists, which the node fetches every 30 s. It keeps the newest list of each issuer and URL in the folder crl of its data folder. (WAXWING_TLS_CRL_URLS)
  # crl_urls: [http://vault.example.org:8200/v1/pki/issuer/first/crl/der]
  # Whether to accept or refuse clients while a revocation list of their issuer is out of date (past its next update). (WAXWING_TLS_CRL_EXPIRED)
  # crl_expired: accept

issuer:
  # Encrypted issuing key from 'waxwing pki export'. With it, this node enrols clients and nodes, and renews their certificates, and its own as tls.renewal says. (WAXWING_ISSUER_FILE)
  # file: /etc/waxwing/issuer.pem
  # File with the passphrase of issuer.file. It must be outside node.data_dir. (WAXWING_ISSUER_PASSPHRASE_FILE)
  # passphrase_file: /run/secrets/issuer-passphrase
  # Host names and addresses that this node certifies for other nodes, besides those of its own certificate. "*" = all that the issuing CA permits. (WAXWING_ISSUER_HOSTS)
  # hosts: ["*.brokers.example.org", 10.0.0.0/8]
  # Client addresses of the issuing nodes. With them, a node without issuer.file renews its certificate: at the current voters, or else at these addresses. (WAXWING_ISSUER_NODES)
  # nodes: [node-1.example.org:7420, node-2.example.org:7420]

policy:
  # The policy of a new cluster. An edit takes effect when a voter starts or gets SIGHUP, unless the policy was changed in another way. Without a policy, everything is denied. (WAXWING_POLICY_FILE)
  # file: /etc/waxwing/policy.yaml
  # false: policy.file is only for the first start, and its edits are ignored. (WAXWING_POLICY_RELOAD)
  # reload: true

limits:
  # Maximum size of an encoded record, with its key and headers. The default is lowered to limits.batch_bytes. (WAXWING_LIMITS_RECORD_BYTES)
  # record_bytes: 8388608
  # Maximum size of the records in one publish request. The default is lowered to limits.window_bytes, and on a node with less than 704 MiB of memory. (WAXWING_LIMITS_BATCH_BYTES)
  # batch_bytes: 8388608
  # Maximum number of client connections. (WAXWING_LIMITS_CONNECTIONS)
  # connections: 10000
  # Maximum number of connections of one identity. (WAXWING_LIMITS_CONNECTIONS_PER_IDENTITY)
  # connections_per_identity: 5000
  # Maximum number of new connections of one identity per second. (WAXWING_LIMITS_CONNECTS_PER_SECOND)
  # connects_per_second: 1000
  # Maximum size of the unanswered publishes of one identity, and of its unread responses. (WAXWING_LIMITS_IN_FLIGHT_BYTES)
  # in_flight_bytes: 67108864
  # Maximum size of the unanswered publishes of one connection. Beyond this, the broker stops reading from it. (WAXWING_LIMITS_WINDOW_BYTES)
  # window_bytes: 8388608
  # Maximum number of unfinished TLS handshakes on each port. (WAXWING_LIMITS_HANDSHAKES_AT_ONCE)
  # handshakes_at_once: 1024
  # Maximum number of new TLS handshakes per second on each port. (WAXWING_LIMITS_HANDSHAKES_PER_SECOND)
  # handshakes_per_second: 2000
  # Failed requests of one identity per second, beyond which the connections that send them are slowed down. (WAXWING_LIMITS_FAILURES_PER_SECOND)
  # failures_per_second: 100
  # Maximum number of changes, such as new topics, by one identity without the permission admin, per day and node. (WAXWING_LIMITS_CHANGES_PER_DAY)
  # changes_per_day: 10000
  # Maximum number of subscriptions, group memberships and responders of one connection. (WAXWING_LIMITS_SUBSCRIPTIONS)
  # subscriptions: 256
  # Maximum number of partitions that a new subscription can match. (WAXWING_LIMITS_PARTITIONS_PER_SUBSCRIPTION)
  # partitions_per_subscription: 10000
  # Maximum number of topics. One identity may create half of them. (WAXWING_LIMITS_TOPICS)
  # topics: 100000
  # Maximum number of partitions of all topics together. One identity may create half of them. (WAXWING_LIMITS_PARTITIONS)
  # partitions: 200000

storage:
  # A segment is sealed, and the next one started, at this size. A starting node replays about one segment. 0 = a 64th of the disk, from 4 to 256 MiB; above 64 MiB, at most a 16th of the retained data. A cluster uses the smallest size of its nodes. (WAXWING_STORAGE_SEGMENT_BYTES)
  # segment_bytes: 0
  # A segment that contains data is sealed after this time, even if it is small. (WAXWING_STORAGE_SEGMENT_AGE)
  # segment_age: 1h
  # How often the limits of topics (age, bytes, records) are applied. (WAXWING_STORAGE_RETENTION_INTERVAL)
  # retention_interval: 10s
  # Deleted, expired and compacted records leave the disks of all running nodes within this time: at least 1m, or off. Segments that have such records are rewritten up to twice in this time. (WAXWING_STORAGE_ERASE_WITHIN)
  # erase_within: 24h
  # Publishes are refused when less than this is free on the disk. 0 = a tenth of the disk, but at least three segments plus the space that the raft log and the segments need. (WAXWING_STORAGE_GUARD_BYTES)
  # guard_bytes: 0
  # When a write to the raft log takes longer than this, publishes are refused until it has finished. (WAXWING_STORAGE_STALL_REJECT)
  # stall_reject: 5s
  # When a write to the raft log takes longer than this, the broker exits. Increase it for disks that sometimes pause. (WAXWING_STORAGE_STALL_END)
  # stall_end: 10s
  # Maximum rate at which sealed segments are read in the background to check them. (WAXWING_STORAGE_SCRUB_BYTES_PER_SECOND)
  # scrub_bytes_per_second: 33554432
  # How often each sealed segment is checked. A restart does not reset the schedule. (WAXWING_STORAGE_SCRUB_INTERVAL)
  # scrub_interval: 1d

encryption:
  # Encrypts the data folder: a file with one key of 32 bytes in base64 on each line, the current one first. All nodes need the same keys. It is reloaded when it changes, and old data is then rewritten. (WAXWING_ENCRYPTION_KEY_FILE)
  # key_file: /etc/waxwing/data.keys
  # Instead of encryption.key_file: a program and its arguments that print the keys in the same format, for example from a KMS. It runs at the start and at SIGHUP. (WAXWING_ENCRYPTION_KEY_COMMAND)
  # key_command: [/usr/local/bin/fetch-keys, waxwing]

archive:
  # Where the leader keeps a continuous archive: s3://BUCKET/PREFIX, or file:///FOLDER that all nodes share; empty = none. It must be the same on every node. Credentials for S3 come from the usual AWS variables, files or roles. Before you change it, copy its folder tier/, which has the only copy of tiered records. (WAXWING_ARCHIVE_URL)
  # url: s3://bucket/prefix
  # Public age keys for which the archive is encrypted. Each of their private keys can restore it; keep those off the nodes. (WAXWING_ARCHIVE_RECIPIENTS)
  # recipients: [age1...]
  # How far back the archive can restore, at least 1m. Older objects are deleted, so deleted records stay in the archive for about this long. (WAXWING_ARCHIVE_KEEP)
  # keep: 7d
  # How often the leader uploads new entries, 100ms to 1m. A restore loses up to this much. Each upload is a request that the store may charge for: 2.6 million a month at 1s. (WAXWING_ARCHIVE_UPLOAD_EVERY)
  # upload_every: 1s
  # How often the leader downloads and checks all archived segments that it still needs, at up to 8 MiB/s; at least 1m. (WAXWING_ARCHIVE_CHECK_EVERY)
  # check_every: 7d

log:
  # Log level: debug, info, warn or error. (WAXWING_LOG_LEVEL)
  # level: info
  # Log format: text, json, or auto (text on a terminal, JSON otherwise). (WAXWING_LOG_FORMAT)
  # format: auto

audit:
  # Audit log in JSON lines: a file (default: audit.log in node.data_dir), stderr, or off. (WAXWING_AUDIT_FILE)
  # file: /var/log/waxwing/audit.log
  # When the audit file reaches this size, it is renamed to FILE.1 and replaces the previous FILE.1. 0 = never; use this with logrotate (SIGHUP reopens the file). (WAXWING_AUDIT_FILE_BYTES)
  # file_bytes: 67108864
  # How long the signed log of changes (audit/ in node.data_dir) keeps a line, or forever. It has no size limit. (WAXWING_AUDIT_CHANGES_MAX_AGE)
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
