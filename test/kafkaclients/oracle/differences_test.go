package oracle

// difference is one in which Waxwing deliberately answers otherwise than Kafka.
type difference struct {
	page  string // the bold text of its item in docs/reference/kafka.md; "" = no program acts on it
	why   string
	forks bool // the states of the brokers differ from here on, so later steps cannot be compared
	// lines match "v13 STEP (SITUATION) FIELD: Kafka VALUE, Waxwing VALUE". The situation is the state of the
	// actor's transaction or group before the step. A script must show each of them.
	lines []string
}

var differences = []difference{
	// Producers.
	{page: "Batches that follow a rejected batch fail until it is resent",
		why:   "the producer may send the first one again, and it would then be lost as out of order",
		forks: true, lines: []string{
			`produce.* \(unknown, follows a refusal.*ErrorCode: Kafka OK, Waxwing OUT_OF_ORDER_SEQ`}},
	{page: "Duplicate detection covers the last 16 batches of a producer",
		why:   "its offset is the true answer, and an error would make the producer write it again under a new epoch",
		lines: []string{`produce.* \(repeats.*ErrorCode: Kafka OUT_OF_ORDER_SEQUENCE_NUMBER, Waxwing OK`}},
	{page: "An unknown producer can start at any sequence number",
		why:   "Kafka refuses the batch, and then commits the transaction without it",
		forks: true, lines: []string{
			`^v1[23] [pq] .*produce.* \(unknown.*ErrorCode: Kafka OUT_OF_ORDER_SEQUENCE_NUMBER, Waxwing OK`}},
	{page: "Rejecting a late duplicate does not block subsequent batches",
		why:   "Kafka waits for the refused batch although it has stored it before, so the producer needs a new epoch",
		forks: true, lines: []string{
			`[pq] produce.* \(follows a refusal, in sequence.*ErrorCode: Kafka OUT_OF_ORDER_SEQUENCE_NUMBER, Waxwing OK`}},
	{page: "Header names that start with `waxwing-` are reserved",
		why:   "readers can trust the headers that the broker adds",
		forks: true, lines: []string{`shape=reserved .*ErrorCode: Kafka OK, Waxwing INVALID_RECORD`}},
	{why: "no client sends it. Sequences in and outside transactions are kept apart, so it cannot harm the transaction",
		forks: true, lines: []string{`produce outside .*Ongoing\) .*ErrorCode: Kafka INVALID_TXN_STATE, Waxwing OK`}},
	{why: "Kafka takes the record's own time for the time of appending, which the first answer did not",
		lines: []string{`produce .*repeats.*LogAppendTime: Kafka some, Waxwing -1$`}},
	{why: "clients read the start of the log only with UNKNOWN_PRODUCER_ID; Kafka adds it to some other refusals",
		lines: []string{`produce .*refused.*\.LogStartOffset: Kafka \d+, Waxwing -1$`}},

	// Readers.
	{page: "Leader epochs start at 1",
		why: "sarama and kafka-go send 0 for none. Committed offsets have the current epoch",
		lines: []string{`LeaderEpoch: Kafka 0, Waxwing 1$`, `(offsets|OffsetFetch) .*LeaderEpoch: Kafka -1, Waxwing 1$`,
			`OffsetForLeaderEpoch first .*(EndOffset|LeaderEpoch): Kafka -1, Waxwing 1$`}},
	{page: "Timestamp lookups never return transaction markers",
		why:   "Kafka also finds the marker of a transaction, which has the broker's time and which no program can read",
		lines: []string{`list time=2 marker .*(Offset|Timestamp|LeaderEpoch): Kafka \d+, Waxwing -1$`}},
	{why: "old clients pass an aborted record at offset 0 once more is stable; docs/internals/kafka.md says why",
		lines: []string{`^v(\d|10) c fetch .*committed .* \.Next: Kafka 1, Waxwing 0$`}},
	{why: "after DeleteRecords in an open transaction, Kafka names a stable offset that it would refuse to fetch",
		lines: []string{`(fetch|list) committed.* trimmed .*Offset: Kafka 0, Waxwing 2$`}},

	// Transactions.
	{page: "Transaction markers are written only to partitions that received records",
		why:   "one entry of the log ends it everywhere, so no partition needs a marker to learn of that",
		forks: true, lines: []string{`a partition without records.*\) end\d.*\.Offset: `}},
	{page: "A fenced producer cannot abort its successor's transaction or obtain its epoch",
		why:   "Kafka aborts the open transaction before it looks at the epoch in InitProducerId",
		forks: true, lines: []string{
			`init.* \(fenced, Ongoing.*\) transaction: Kafka CompleteAbort, Waxwing Ongoing$`}},
	{page: "A fenced producer cannot abort its successor's transaction or obtain its epoch",
		why:   "Kafka takes it for a repeated InitProducerId and hands out the current epoch, although that has been used",
		forks: true, lines: []string{
			`init.* \(fenced, (Complete|Ongoing).*\) .ErrorCode: Kafka OK, Waxwing (PRODUCER_FENCED|INVALID_PRODUCER_EPOCH)`}},
	{page: "A rejected batch or offset does not open a transaction",
		why:   "Kafka adds the partition first, and would then commit a transaction that has none of its records",
		forks: true, lines: []string{
			`^v1[23] .*(produce|stage).* transaction: Kafka Ongoing, Waxwing (Empty|Complete\w+)$`}},
	{why: "an InitProducerId that gets no new epoch changes nothing, so a repeated EndTxn still learns the outcome",
		forks: true, lines: []string{`init.*Complete\w+\) transaction: Kafka Empty, Waxwing Complete\w+$`}},
	{why: "librdkafka retries INVALID_REQUEST for ever, so every invalid id is answered like a denied one",
		lines: []string{`InitProducerID empty .*: Kafka INVALID_REQUEST, Waxwing TRANSACTIONAL_ID_AUTHORIZATION_FAILED`}},
	{why: "a finished transaction keeps only what a repeated commit needs, so that many ids fit into memory",
		lines: []string{`transaction \(Complete\w+\) .*StartTimestamp: Kafka some, Waxwing -1$`}},
	{why: "no coordinator writes markers, so a partition describes a producer by its last batch",
		lines: []string{`producers .*CoordinatorEpoch: Kafka 0, Waxwing -1$`,
			`^v1[23] c producers .*(LastSequence: Kafka -1|ProducerEpoch: Kafka #2), Waxwing #?1$`}},

	// Groups.
	{page: "A member cannot commit before its first assignment",
		why:   "it has no partitions, so its offsets could only overwrite those of their owners",
		forks: true, lines: []string{
			`store .*\(PreparingRebalance, no assignment yet\) .*ErrorCode: Kafka OK, Waxwing REBALANCE_IN_PROGRESS`,
			`stage member=a .*\(no assignment yet.*.*ErrorCode: Kafka OK, Waxwing ILLEGAL_GENERATION`}},
	{page: "A static member that restarts with different topics triggers a rebalance",
		why:   "on Kafka it keeps its old partitions, and nobody reads the new topics",
		forks: true, lines: []string{
			`join restart u/0 \(Stable\) (group|s.Generation|s.SkipAssignment|s.LeaderID|s.Members): `}},
	{page: "The only member of a group can change its assignor immediately",
		why:   "on Kafka, the only member of a group cannot change its assignor until its old session has ended",
		forks: true, lines: []string{`a join protocols=other .*: Kafka INCONSISTENT_GROUP_PROTOCOL, Waxwing OK`}},
	{page: "The minimum `session.timeout.ms` is 1 s",
		why:   "Kafka's operators can lower its minimum of 6 s; there is no such setting here, and their programs must work",
		forks: true, lines: []string{
			`join session=5999 .*ErrorCode: Kafka INVALID_SESSION_TIMEOUT, Waxwing (OK|MEMBER_ID_REQ)`}},
	{why: "a request that is refused stores nothing; Kafka keeps an empty group for some minutes",
		lines: []string{`join protocols=none .* group: Kafka Empty, Waxwing Dead$`}},
	{why: "Kafka goes on showing the client id of a static member's first process",
		lines: []string{`group .*Members\[[ij]\].ClientID: `}},
	{why: "groups have no settings to describe or alter",
		lines: []string{`(DescribeGroups|consumers) .*AuthorizedOperations: Kafka 3400, Waxwing 328$`}},

	// Groups with the consumer protocol.
	{page: "A group uses one protocol at a time",
		why:   "Kafka translates between the protocols, which only matters during one rolling restart",
		forks: true, lines: []string{`beat mixed .*ErrorCode: Kafka OK, Waxwing COORDINATOR_LOAD_IN_PROGRESS`,
			`join .*mixed .*ErrorCode: Kafka OK, Waxwing COORDINATOR_LOAD_IN_PROGRESS`}},
	{page: "Members rejoin if their group disappears",
		why: "GROUP_ID_NOT_FOUND ends a consumer for good, and a restore can take a group away under its members",
		lines: []string{`beat .*ErrorCode: Kafka GROUP_ID_NOT_FOUND, Waxwing UNKNOWN_MEMBER_ID`,
			`store .*\(Dead.*ErrorCode: Kafka GROUP_ID_NOT_FOUND, Waxwing ILLEGAL_GENERATION`}},
	{page: "A member can repeat a heartbeat whose response was lost",
		why:   "librdkafka repeats it without its partitions, and would lose them all",
		forks: true, lines: []string{`a beat quiet .*ErrorCode: Kafka FENCED_MEMBER_EPOCH, Waxwing OK`}},
	{page: "A member can repeat a heartbeat whose response was lost",
		why:   "Kafka takes a static member that repeats its join for a second process, which ends the consumer",
		lines: []string{`z beat epoch=0 .*ErrorCode: Kafka UNRELEASED_INSTANCE_ID, Waxwing OK`}},
	{page: "OffsetFetch accepts an earlier member epoch",
		why:   "the request may have crossed a heartbeat, and reading changes nothing",
		lines: []string{`offsets previous .*ErrorCode: Kafka STALE_MEMBER_EPOCH, Waxwing OK`}},
	{why: "the assignment is repeated first: a client that has missed a partition would never report that it is gone",
		forks: true, lines: []string{`beat quiet unreported .* has: Kafka .t/0., Waxwing .t/0 t/1.$`}},
	{why: "Kafka frees a partition that a report lacks at once, but the client may be about to start on it",
		forks: true, lines: []string{`beat keep .*loses an unreported partition. has: `,
			`beat keep .*loses an unreported partition. .MemberEpoch: Kafka newer, Waxwing same$`}},
	{why: "Kafka waits for the next heartbeat before it assigns the partitions of a member that has left",
		lines: []string{`ListGroups after-leave .*GroupState: Kafka Assigning, Waxwing Reconciling$`}},
	{why: "generations count on from the last epoch, so that no number of a former member becomes valid again",
		lines: []string{`join after-consumers .*Generation: Kafka 1, Waxwing 3$`}},
	{why: "each broker chooses a random id",
		lines: []string{`^v0 ConsumerGroupHeartbeat unnamed .*MemberID: Kafka \S{22}, Waxwing \S{26}$`}},

	// Topics.
	{page: "Partitions cannot be added to a compacted topic",
		why:   "keys would move, and their old values would stay in the old partition for ever",
		forks: true, lines: []string{`CreatePartitions compacted .*ErrorCode: Kafka OK, Waxwing POLICY_VIOLATION`}},
	{page: "Topic defaults differ",
		why: "a default says what the broker does, and that is the same for all protocols",
		lines: []string{`\[retention.ms\].Value: Kafka 604800000, Waxwing -1$`,
			`\[max.message.bytes\].Value: Kafka 1048588, Waxwing 8388620$`,
			`\[message.timestamp.after.max.ms\].Value: Kafka 3600000, Waxwing 9223372036854775807$`,
			`\[flush.(messages|ms)\].Value: Kafka 9223372036854775807, Waxwing [01]$`}},
	{page: "Configs that Waxwing cannot honor are rejected",
		why:   "a program must not rely on a promise that nobody keeps",
		forks: true, lines: []string{refusedSetting("min.insync.replicas=2"),
			refusedSetting("unclean.leader.election.enable=true"), refusedSetting("message.timestamp.before.max.ms=1000")}},
	{why: "these tune Kafka's files and have no effect here. Kafka 3 accepts such a small segment, too",
		forks: true, lines: []string{
			`set (segment.bytes=1000|compression.gzip.level=0) .*ErrorCode: Kafka INVALID_CONFIG, Waxwing OK`}},
	{why: "the defaults of topics do not come from settings of the brokers",
		lines: []string{`ConfigSynonyms: Kafka .cleanup.policy log.cleanup.policy., Waxwing .cleanup.policy.$`,
			`\[min.insync.replicas\].Source: Kafka (3|DYNAMIC_DEFAULT_BROKER_CONFIG), Waxwing (5|DEFAULT_CONFIG)$`}},
}

func refusedSetting(setting string) string {
	return "set " + setting + " .*ErrorCode: Kafka OK, Waxwing INVALID_CONFIG"
}
