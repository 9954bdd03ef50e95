// Package client is the Go client of the Waxwing message broker.
//
// The certificate is the account. There is no user name and no password: the client's certificate contains its
// identity, and the policy says what that identity may do.
//
//	c, err := client.Dial(ctx, client.Options{
//		Servers:  []string{"broker.example.org:7420"},
//		CertFile: "orders.crt", KeyFile: "orders.key", CAFile: "roots.crt",
//	})
//
// [OptionsFromEnv] and [OptionsFromContext] return the settings of the command waxwing. One [Client] publishes, reads
// and manages, from any number of goroutines. In tests, package waxwingtest starts a real broker.
//
// # Concepts
//
// A [Record] has a body, and may have a key and [Headers]. A topic, such as "orders.eu", stores records in one or more
// partitions. A partition is an ordered log, and an offset is a position in it. Records with the same key go to the
// same partition, as long as the number of partitions stays the same. Reading removes nothing: records stay until
// retention or compaction removes them. Only a topic that is a queue also deletes the records that its groups have
// settled. A pattern names many topics: "*" is one segment, and ">" is the rest. Readers get a [Message]: the record,
// its position and its publisher.
//
//	Waxwing            nats.go (JetStream)     franz-go, sarama
//	topic              subject and stream      topic
//	Publish            Publish                 ProduceSync, SyncProducer
//	PublishAsync       PublishAsync            Produce, AsyncProducer
//	PublishSet         PublishAsyncComplete    Flush
//	consumer group     durable consumer        consumer group
//	Consume, Fetch     Consume, Fetch          ConsumeClaim, PollRecords
//	Ack, Nack, Term    Ack, Nak, Term          committing an offset
//	Subscribe          ordered consumer        ConsumePartitions, ConsumePartition
//	Table              KeyValue with Watch     reading a compacted topic
//
// # Publishing
//
// Publish sends one record and waits until it is durable on a majority of the brokers. PublishAsync returns a Future
// instead. The client sends a single record at once, and combines records into batches while others are in flight, so
// there is no timer to tune. Options.WindowBytes limits the unacknowledged records; beyond it PublishAsync waits. A
// program that connects for one record saves two round trips with DialPublish.
//
// The client's own retries never store a record twice: every batch has a producer id, an epoch and a sequence, and a
// batch without a response is sent again with the same numbers. A second call of Publish is a new record.
//
// Every publish ends in one of three ways: stored (an Ack), unknown (an [UnknownOutcomeError]), or not stored (any
// other error). Test for UnknownOutcomeError first. It wraps its reason, so it can also match ErrTimeout, ErrClosed,
// DeniedError or RejectedError, although the record may be stored. [Retryable] makes this test.
//
// A client notices new partitions of a topic within about five minutes. Keys then move to other partitions, so the
// order of a key does not hold across that change.
//
// A [PublishSet] waits for many records together, and reports exactly those. No failure is dropped: [Future.Wait] or
// [PublishSet.Wait] returns it. Otherwise it is logged, and [Client.Close] returns it.
//
// PublishAtomic stores records of several topics together or not at all. With ExpectOffset a record is stored only if
// nobody else has written to the partition. Schedule publishes a record later. Publishing creates a missing topic if
// the policy says so, unless Options.DisableAutoCreate is set.
//
// # Subscriptions
//
// [Client.Subscribe] reads all records of some topics, in the order of each partition. It starts after the latest
// record by default. Nothing is acknowledged, and the broker stores no position. The broker sends as much in advance as
// the window allows, so a slow reader only falls behind; a [GapEvent] reports records that retention has deleted
// meanwhile. After a lost connection the subscription continues at the next record. If the cluster was recovered or
// restored, it starts again from the first record, after a [RecreatedEvent]. [Client.OpenTable] keeps the latest record
// of each key in memory.
//
// # Consumer groups
//
// Most services read in a consumer group. Its members share the records, and the broker remembers which ones are
// acknowledged. Create it with [Groups.CreateIfMissing], then call [Client.Consume], or [Client.OpenConsumer] to settle
// each [Delivery] yourself. A group starts at the earliest record by default.
//
// Unlike in Kafka, members get single records and not partitions. There is no rebalancing, and a group may have more
// members than partitions. Records of one key stay in order only with [OrderKey].
//
// Each record is delivered at least once, unless it expires or is deleted first, or the filters of the group exclude
// it. It is delivered again if its member does not acknowledge it in time. By default, a failed record returns after 1
// s, 5 s, 30 s and then every minute. [GroupSpec] sets other delays, a limit of deliveries, and a dead-letter topic.
// docs/guides/work-queues.md describes long jobs, crashes and stopping.
//
// # Request and reply
//
// Request sends a request to a responder of a topic and waits for the reply. Respond handles requests. Both sides learn
// the verified identity of the other. One responder gets the request, at most once, and it is never stored. If there is
// no responder, Request fails at once with ErrNoResponders. If all are busy, it keeps trying until its time is up.
//
// # Management
//
// [Client.Topics] and [Client.Groups] create, show and change topics and groups. In a [TopicSpec] or a [GroupSpec],
// zero stands for the default. MaxBytes and MaxRecords are limits per partition. Alter changes the settings that are
// not zero, and resets those that it gets by name. The structs are those of package protocol, and their JSON is that of
// the HTTPS API. The comment of each alias links to its fields. In a terminal, this shows them:
//
//	go doc github.com/waxwing-mq/waxwing/protocol.GroupSpec
//
// Package [github.com/waxwing-mq/waxwing/client/admin] has the operator's calls: for nodes, storage, backups,
// certificates, revocations and the policy.
//
// # Contexts
//
// A context limits the call that it is passed to, and never what that call has opened. A Client, Subscription,
// Consumer, Table or Responder lives until its Close, or that of the client. All but the Client can also end with an
// error, such as a lost permission.
//
// When its context ends, a call returns an error that matches ctx.Err() and context.Cause(ctx), and ErrTimeout after a
// deadline. A cause that matches io.EOF is only quoted, so it cannot pass for the end of a subscription. An iterator
// yields this error once. A change that was sent may still happen. If the context has ended before the call, the call
// sends no request and takes no record.
//
// # Connection
//
// Dial returns when a broker has accepted the client. After that the client reconnects automatically, to any of
// Options.Servers, with random pauses that grow. Each address of a name counts as a server. The client watches the
// certificate files, and moves to a connection with the new certificate before it closes the old one. Requests without
// a connection wait for one until their context ends or, if that has no deadline, for Options.RequestTimeout.
//
// The client also learns the addresses of its cluster's voters, and uses them if none of Options.Servers accepts it.
// So it outlives the replacement of every host. See Options.DisableDiscovery and Options.MemberCache.
//
// If a broker refuses the client permanently, as after a revocation, waiting calls fail at once, and subscriptions,
// consumers, tables and responders end. The client still tries to reconnect, but does not reopen them.
//
// # Errors
//
// Use errors.AsType for the typed errors and errors.Is for the sentinels. One error can match several of them, so after
// a write test for [UnknownOutcomeError] first. Each error says what was tried, why it failed, and what to do next.
// TLSError explains TLS failures. [Retryable] says whether to repeat a call.
//
// # What it does not do
//
// The client does not buffer records on disk. It keeps no state across restarts: after a crash, the
// program must publish its unacknowledged records again.
package client
