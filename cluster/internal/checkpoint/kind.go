package checkpoint

// A checkpoint is the whole state as of one entry, in chunks:
//
//	+---------+------+-------+-------+--
//	| version | kind | item  | item  | ...     each item is a msgpack array
//	| 0x01    |      |       |       |
//	+---------+------+-------+-------+--
//
// The kinds come in the order below, and several chunks of one kind may follow each other. Kinds marked with * are left
// out if they would be empty. If a kind has several types of items, each item starts with a tag, shown in brackets.
//
//	 1 head           one item: indexes, counters, the numbers of items that follow, the chains and the Epoch
//	 2 policy         one item: the document
//	 3 topics         name, incarnation, creation time, creator, settings, partition ids; by name
//	 4 partitions     id, low offset, next offset, progress of compaction; by id
//	 5 revocations    by key
//	 6 producers      [0] a producer, the least recently used first; after each, [1] its windows
//	                  From cluster version 2, those of Kafka follow all others.
//	48 ancestors *    [0] an ancestor, the oldest first; after each, [1] the end offsets of its partitions
//	 8 members *      by node id, with their former disks if they have any
//	47 standbys *     node ids, in order
//	 9 tickets *      a header with the last key number and two counts; [0] the public keys of nodes, by node;
//	                  [1] the ticket keys, the newest first
//	10 groups *       a header with the next id and two counts; [0] the groups, by name; [1] the cursors, by partition
//	                  and group, each followed by its details (package groupstate); [6] the number of items. The kind
//	                  is left out only while the next id is 1.
//	11 schedule *     a header with the count; the scheduled records, by id
//	85 credentials *  the id of a scheduled record and its credential, by id; from cluster version 4
//	86 readmitted *   the readmissions of the policy's oidc rules, by key and lifetime; from cluster version 4
//	12 skipped *      index and checksum of each entry that an operator skipped, by index
//	15 time *         one item: for each jump of log time, the time after it and its length; the oldest first
//	16 tokens *       enrolment tokens, by hash
//	17 renewals *     renewal chains: issued certificates with their renewals, by ID
//	34 origins *      the certificate that authorised a renewal chain, by the chain's ID
//	71 last days *    the time beyond which a renewal chain is not renewed, by the chain's ID
//	19 layout *       [0] the number of merges; [2] the recent merges; [1] the sealed segments, the oldest first
//	24 idempotency *  hash of the principal, key, digest, memo, time, offsets, any untraced digest; the oldest first
//	90 key pages *    instead of kind 24 from cluster version 4: the same keys in pages (producerstate/keypage.go)
//	26 kafka *        node id and Kafka address, by member number
//	87 kafka leader * one item; from cluster version 4
//	28 kafka group *  [0] a Kafka group, by name; after each, [1] its members, [2] its committed offsets, and [3] its
//	                  offsets in open transactions. Offsets that let a queue delete records have [4] and [5] instead.
//	                  A group of the consumer protocol has [6] instead of [0], and other fields in its members.
//	40 transaction *  [0] a transactional id, by id and principal; after each, [1] its partitions and [2] its groups
//	41 aborted *      partition, producer, first offset, end, principal
//	29 erasure *      one item
//	33 memory *       node id and bytes, in the order of their commands
//	55 fencing *      one item
//	60 tiers *        a header with the Tiering; partition ids with their tiers, by id
//	61 queues *       name, the entry that made it a queue, and whether a review is due; by name
//	62 attachments *  by queue and group
//	63 histories *    the past users, topics and regular expressions of a group, by name
//	80 finished *    partition id and a range of finished jobs, by partition and offset; from cluster version 4
//	64 writers *      one item
//	65 imports *      the unfinished imports by name, then the finished ones
//	70 positions *    the staged positions of groups, by import and number
//	 7 end            one item: the number of chunks before it
//
// Equal states make equal chunks. Digest relies on that.

// Kind says what a chunk contains. The values are stored; the list above has their order.
type Kind byte

// Kinds of chunks.
const (
	Head          Kind = 1
	Policy        Kind = 2
	Topics        Kind = 3
	Partitions    Kind = 4
	Revocations   Kind = 5
	Producers     Kind = 6
	End           Kind = 7
	Members       Kind = 8
	Tickets       Kind = 9
	Groups        Kind = 10
	Schedule      Kind = 11
	Credentials   Kind = 85
	Readmissions  Kind = 86
	Skipped       Kind = 12
	Time          Kind = 15
	Tokens        Kind = 16
	RenewalChains Kind = 17
	Layout        Kind = 19
	Idempotency   Kind = 24
	KeyPages      Kind = 90
	Kafka         Kind = 26
	KafkaLeaders  Kind = 87
	KafkaGroups   Kind = 28
	Erasure       Kind = 29
	Memory        Kind = 33
	Origins       Kind = 34
	Transactions  Kind = 40
	Aborted       Kind = 41
	Standbys      Kind = 47
	Fencing       Kind = 55
	Ancestors     Kind = 48
	Tiers         Kind = 60
	Queues        Kind = 61
	Attachments   Kind = 62
	Histories     Kind = 63
	Writers       Kind = 64
	Imports       Kind = 65
	Positions     Kind = 70
	LastDays      Kind = 71
	Finished      Kind = 80
)
