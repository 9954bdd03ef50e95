package golden

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/importstate"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// commandLog applies entries of one command each. Its text has a line for each: the kind, the entry, the result, a
// checksum of the stored batches, and the digest of the checkpoint after it.
type commandLog struct {
	t       *testing.T
	machine *state.Machine
	text    []byte
	kinds   map[uint64]bool
}

func newCommandLog(t *testing.T) *commandLog {
	return &commandLog{t: t, machine: state.New(apply.Limits{}), kinds: map[uint64]bool{}}
}

// apply goes on with a machine that was restored from the checkpoint.
func (l *commandLog) apply(kind uint64, entry []byte) apply.Result {
	l.t.Helper()
	var e apply.Effects
	accept(l.t, l.machine.Apply(l.machine.View().Applied()+1, entry, &e))
	r, stored := e.Results[0], crc32.NewIEEE()
	l.kinds[kind] = true
	if r.Status != apply.StatusOK {
		l.t.Errorf("%s: %v: %s", state.Describe(entry).Commands[0], r.Status, r.Text)
	}

	for _, a := range e.Appends {
		stored.Write(a.Raw)
	}

	digest := l.machine.Digest()
	l.text = fmt.Appendf(l.text, "%d %x %x %08x %x\n", kind, entry, state.AppendResult(nil, &r), stored.Sum32(),
		digest[:8])
	restored, err := state.Restore(apply.Limits{}, func(yield func([]byte, error) bool) {
		for chunk := range l.machine.Checkpoint().Chunks() {
			if !yield(bytes.Clone(chunk), nil) {
				return
			}
		}
	})
	if err != nil || restored.Digest() != digest {
		l.t.Fatalf("the checkpoint after a command of kind %d is not read as it was written: %v", kind, err)
	}

	l.machine = restored
	return r
}

const firstEntryMs = 946_684_800_000

func (l *commandLog) do(cmd []byte) apply.Result {
	l.t.Helper()
	v := l.machine.View()
	if v.NeedsUpgrade(cmd) {
		l.t.Errorf("cluster version %d does not have the command %x", v.ClusterVersion(), cmd)
	}
	header := v.AppendEntryHeader(nil, firstEntryMs+1000*int64(v.Applied()))
	return l.apply(state.CommandKind(cmd), state.AppendCommand(header, cmd))
}

func writeCommands(t *testing.T, to string) {
	save(to, "commands.log", everyCommand(t, format.Latest).text)
}

// checkCommands: old entries have the same effects. A cluster of their version still writes them in the same way,
// because its release must read them. A set has exactly the kinds that are declared for its version.
func checkCommands(t *testing.T, file string) {
	l := newCommandLog(t)
	for line := range strings.Lines(string(read(file))) {
		var kind uint64
		var entry string
		must(fmt.Sscan(line, &kind, &entry))
		l.apply(kind, must(hex.DecodeString(entry)))
	}
	version := l.machine.View().ClusterVersion()
	same(t, file, l.text)
	same(t, file, everyCommand(t, version).text)

	for kind := range uint64(256) {
		since := state.CommandSince(byte(kind))
		declared := since != 0 && since <= version
		if declared != l.kinds[kind] {
			t.Errorf("command kind %d is declared for cluster version %d; is it in the set of version %d: %t. "+
				"A new kind belongs to the unreleased version, and needs a line in everyCommand",
				kind, since, version, l.kinds[kind])
		}
	}
}

const (
	someone = "spiffe://test.example/client/a"
	dayMs   = 24 * 3600 * 1000
)

// everyCommand applies each kind of command of a cluster version with success.
func everyCommand(t *testing.T, version format.ClusterVersion) *commandLog {
	l := newCommandLog(t)
	l.do(state.Encode(&state.Init{ClusterID: "one", Number: 5, Version: version}))
	l.do(state.Encode(&state.FinalizeUpgrade{Version: version}))
	l.members()
	l.rights()
	spec := protocol.TopicSpec{Partitions: 2, MaxAge: 1000 * time.Hour, MaxBytes: 1 << 33, MaxRecords: 70_000}
	l.do(state.Encode(&state.CreateTopic{Name: "orders", Spec: spec, IfNotExists: true, By: someone, TopicsMax: 10,
		PartitionsMax: 1000}))
	l.do(state.Encode(&state.CreateTopics{Names: []topic.Name{"dead", "table"}, By: someone, TopicsMax: 10,
		Specs: []protocol.TopicSpec{spec, {Partitions: 1, Compact: true, MinAge: time.Second, TombstoneAge: time.Hour}}}))
	l.do(state.Encode(&state.AlterTopic{Name: "orders", Spec: protocol.TopicSpec{Partitions: 3},
		Reset: []string{"max_bytes"},
		By:    someone, PartitionsMax: 90}))
	orders := l.partition("orders")
	dead := l.partition("dead")
	table := l.partition("table")
	l.do(state.AppendPublish(nil, new(publish(1, orders, 10))))
	atomic := publish(2, orders, 1)
	atomic.Atomic, atomic.Batches = true, append(atomic.Batches, publish(2, table, 4).Batches...)
	atomic.Batches[0].Expects, atomic.Batches[0].Expect = true, 10
	l.do(state.AppendPublish(nil, &atomic))
	l.do(state.AppendPlainPublish(nil, &producerstate.PlainPublish{Key: [16]byte{1}, Digest: [16]byte{2}, Memo: 3,
		Publish: publish(0, orders, 1)}))
	l.groups(orders, dead)
	l.schedules(orders)
	l.kafka(orders)
	l.segments(orders, table)
	if version >= 2 {
		l.tiers(orders)
		l.protection()
		l.attachments()
		l.postponed(orders)
		l.skipped(orders)
		l.untraced(orders)
		l.imports()
		l.kafkaConsumers()
		l.checkedGeneration()
		l.prunedGroup()
	}
	if version >= 3 {
		l.do(state.Encode(&certstate.IssueLimitedCertificate{LastDayMs: firstEntryMs + 9*dayMs,
			Previous: certificate(1, 1), Certificate: certificate(1, 2)}))
		l.do(state.Encode(&groupstate.CreateGroup{Name: "ranked", By: someone,
			Spec: protocol.GroupSpec{Topics: []string{"ranked.>"}, Ranks: []string{"ranked.urgent", "ranked.*"}}}))
	}
	if version >= 4 {
		l.credentials(orders)
		l.do(state.Encode(&memberstate.SetKafkaLeaders{Leader: "n1"}))
		l.do(state.Encode(&memberstate.SetKafkaLeaders{Leader: "n4", Offline: []string{"n1"}}))
		l.do(state.Encode(&state.AlterTopic{Name: "orders", Spec: protocol.TopicSpec{KafkaConfigs: "replicas=1"},
			By: someone}))
	}

	l.do(state.Encode(&state.AdvanceTime{ToMs: firstEntryMs + dayMs/2}))
	l.recovery()
	l.do(state.Encode(&groupstate.DeleteGroup{Name: "billing", By: someone}))
	l.do(state.Encode(&state.DeleteTopic{Name: "orders", By: someone}))
	return l
}

func (l *commandLog) partition(name topic.Name) topic.PartitionID {
	found, ok := l.machine.View().Topic(name)
	if !ok {
		l.t.Fatalf("no topic %s", name)
	}
	return found.Partitions[0]
}

func publish(producer byte, to topic.PartitionID, records int) producerstate.Publish {
	record := batch.AppendRecord(nil, &batch.Record{Key: []byte("k"), Body: []byte("body"), TTL: 100 * time.Hour,
		EventTime: time.UnixMilli(1234)})
	info := batch.Info{Count: uint32(records), Flags: batch.HasTTL | batch.HasEventTime, MinTTLMs: 360_000_000,
		MaxEventMs: 1234}
	return producerstate.Publish{Producer: [16]byte{producer}, Principal: someone, SPKI: [32]byte{4}, PolicyVersion: 1,
		Batches: []producerstate.PublishBatch{{Partition: to, Info: info, Records: bytes.Repeat(record, records)}}}
}

func (l *commandLog) members() {
	for _, n := range threeNodes {
		l.do(state.Encode(&memberstate.SetMember{Member: memberstate.Member{Node: n, Disk: "disk-" + n, Peer: n + ":7421",
			Client: n + ":7420", Software: "1.0"}}))
	}

	l.do(state.Encode(&memberstate.SetStandby{Node: "n4", Peer: "n4:7421"}))
	l.do(state.Encode(&memberstate.ReplaceMember{Node: "n3", Old: "disk-n3", Disk: "new", Peer: "n3:7421", By: someone}))
	l.do(state.Encode(&memberstate.RemoveMember{Node: "n2", By: someone}))
	l.do(state.Encode(&memberstate.SetEncryptionKey{Node: "n1", Key: memberstate.EncryptionKey{5, 6}}))
	l.do(state.Encode(&memberstate.SetTicketKey{Number: l.machine.View().TicketNumber() + 1,
		Copies: []memberstate.TicketCopy{{Node: "n1", To: memberstate.EncryptionKey{5, 6}, Ciphertext: []byte("sealed")}}}))
	l.do(state.Encode(&memberstate.SetKafkaAddress{Node: "n1", Address: "n1:9093"}))
	l.do(state.Encode(&memberstate.SetMemory{Node: "n1", Bytes: 1 << 32}))
}

// certificate is number n of a renewal chain.
func certificate(chain, n int) certstate.Certificate {
	serial := fmt.Sprintf("77786c31%016x%016x", chain, n)
	return certstate.Certificate{Principal: someone, Serial: serial, Issuer: "CN=ca", SPKI: serial[8:] + serial[8:],
		ExpiresMs: firstEntryMs + dayMs, Digest: serial[8:] + serial[8:]}
}

func (l *commandLog) rights() {
	l.do(state.Encode(&policystate.SetPolicy{Reset: true, Document: []byte("roles: {}"), By: someone}))
	for n := range byte(3) {
		l.do(state.Encode(&certstate.CreateToken{Token: certstate.Token{Hash: [32]byte{n + 1}, Principal: someone,
			Hosts: []string{"a"}, LifetimeMs: dayMs, LastDayMs: firstEntryMs + 9*dayMs, NoRenew: n == 1,
			Creator: certificate(9, 0), CreatorCAs: [][32]byte{{8}}, CreatedMs: firstEntryMs,
			ExpiresMs: firstEntryMs + dayMs}}))
	}

	l.do(state.Encode(&certstate.IssueCertificate{Token: [32]byte{1}, Certificate: certificate(1, 0)}))
	l.do(state.Encode(&certstate.IssueCertificate{Previous: certificate(1, 0), Certificate: certificate(1, 1)}))
	l.do(state.Encode(&certstate.RemoveToken{Hash: [32]byte{2}, By: someone}))
	l.do(state.Encode(&certstate.Revoke{By: someone,
		Entry: certstate.Revocation{Kind: protocol.RevokeSerial, Value: "0a", Issuer: "CN=ca", Reason: "lost"}}))
	l.do(state.Encode(&certstate.RevokeSince{SinceMs: firstEntryMs, By: someone,
		Entry: certstate.Revocation{Kind: protocol.RevokeIdentity, Value: "spiffe://test.example/client/thief"}}))
}

func (l *commandLog) groups(orders, dead topic.PartitionID) {
	at := func(offset topic.Offset) topic.Position { return topic.Position{Partition: orders, Offset: offset} }
	l.do(state.Encode(&groupstate.CreateGroup{Name: "billing", Starts: []topic.Position{at(1)}, By: someone,
		GroupsMax: 300,
		Spec: protocol.GroupSpec{Topics: []string{"orders", "bills.>"}, Order: protocol.OrderKey, AckWait: time.Minute,
			MaxDeliver: 5, Backoff: []time.Duration{time.Second, time.Hour}, DeadLetter: "dead", MaxInFlight: 1_000,
			Filters: []protocol.HeaderFilter{{Name: "region", Value: []byte("eu")}}}}))

	g, ok := l.machine.View().Group("billing")
	if !ok {
		l.t.FailNow()
	}

	l.do(state.Encode(&groupstate.AlterGroup{Name: g.Name, Spec: protocol.GroupSpec{MaxDeliver: 7}, By: someone,
		Reset: []string{"max_in_flight"}}))
	l.do(state.Encode(&groupstate.ResetGroup{Name: g.Name, ID: g.ID, Starts: []topic.Position{at(0)}, By: someone}))
	l.do(state.Encode(&groupstate.DetachLeases{Group: g.Name, ID: g.ID, Resets: 1, Holder: groupstate.HolderOf(someone),
		Items: []groupstate.Lease{{Partition: orders, Offset: 9, Attempt: 1}}}))
	letter := publish(0, dead, 1).Batches[0]

	l.do(state.Encode(&groupstate.Settle{Group: g.Name, ID: g.ID, Resets: 1, By: someone, SPKI: [32]byte{3},
		PolicyVersion: 1,
		Items: []groupstate.Settlement{
			{Op: groupstate.SettleAck, Partition: orders, Offset: 6, Count: 2},
			{Op: groupstate.SettleRetry, Partition: orders, Offset: 1, Count: 1, Attempt: 3, DelayMs: 500},
			{Op: groupstate.SettleDead, Partition: orders, Offset: 2, Count: 1, Attempt: 4,
				DeadLetter: &groupstate.DeadLetter{Reason: "parked"}},
			{Op: groupstate.SettleDead, Partition: orders, Offset: 3, Count: 1, Attempt: 4,
				DeadLetter: &groupstate.DeadLetter{Reason: "bad", Target: dead, Info: letter.Info, Records: letter.Records,
					Origin: batch.Origin{Topic: "orders", Offset: 3, TimeMs: 1 << 39, Publisher: someone}}}}}))

	l.do(state.Encode(&groupstate.ReplayDead{Group: g.Name, ID: g.ID, By: someone,
		Items: []groupstate.ReplayItem{{Record: at(2)}}}))
	l.do(state.Encode(&groupstate.PurgeDead{Group: g.Name, ID: g.ID, DeadLetter: "dead", By: someone,
		Items: []groupstate.Span{{Partition: dead, Count: 1}}}))
	l.do(state.Encode(&groupstate.PauseGroup{Name: g.Name, Paused: true, By: someone}))
}

func (l *commandLog) postponed(orders topic.PartitionID) {
	g, _ := l.machine.View().Group("billing")
	item := groupstate.Settlement{Op: groupstate.SettlePostpone, Partition: orders, Offset: 2, Count: 1, Attempt: 1,
		DelayMs: 300,
		Reason:  "rate limit"}
	l.do(state.Encode(&groupstate.SettleAndPostpone{Group: g.Name, ID: g.ID, Resets: g.Resets,
		By: someone, Items: []groupstate.Settlement{item}}))
}

func (l *commandLog) skipped(orders topic.PartitionID) {
	g, _ := l.machine.View().Group("billing")
	l.do(state.Encode(&groupstate.SettleSkipped{Group: g.Name, ID: g.ID, Resets: g.Resets, Items: []groupstate.Settlement{
		{Skipped: groupstate.SkipRemoved, Partition: orders, Offset: 2, Count: 1},
		{Skipped: groupstate.SkipExpired, Partition: orders, Offset: 4, Count: 3},
		{Skipped: groupstate.SkipFiltered, Partition: orders, Offset: 8, Count: 1}}}))
}

func (l *commandLog) untraced(orders topic.PartitionID) {
	l.do(state.AppendPlainPublish(nil, &producerstate.PlainPublish{Key: [16]byte{20}, Digest: [16]byte{1},
		UntracedDigest: [16]byte{2}, Publish: publish(0, orders, 1)}))
	l.do(state.AppendSchedule(nil, &state.Schedule{DelayMs: 300, Key: [16]byte{21}, Digest: [16]byte{1},
		UntracedDigest: [16]byte{2}, Publish: publish(21, orders, 1)}))
}

// credentials schedules records of two certificates, and readmits certificates for OIDC tokens.
func (l *commandLog) credentials(orders topic.PartitionID) {
	for i, credential := range []string{"first", "second", "first"} {
		l.do(state.AppendSchedule(nil, &state.Schedule{DelayMs: 300, Credential: []byte(credential),
			Publish: publish(byte(30+i), orders, 1)}))
	}

	for _, keys := range [][2]string{{"b", "a"}, {"b", "c"}} {
		set := policystate.SetPolicy{Expect: l.machine.View().Policy().Version, Document: []byte("roles: {}"), By: someone}
		l.do(state.Encode(&policystate.SetReadmittingPolicy{SetPolicy: set,
			Readmissions: []policystate.Readmission{{Key: keys[0], AboveMs: 60_000}, {Key: keys[1]}}}))
	}

	if got := l.machine.View().Readmissions(); len(got) != 3 || got[1].Version != got[2].Version {
		l.t.Errorf("got the readmissions %v, want three, with b replaced", got)
	}
}

func (l *commandLog) schedules(orders topic.PartitionID) {
	var ids []topic.Offset
	for n := range byte(3) {
		ids = append(ids, l.do(state.AppendSchedule(nil, &state.Schedule{DelayMs: 300, Key: [16]byte{10 + n},
			Digest: [16]byte{1}, Publish: publish(10+n, orders, 1)})).Offset)
	}

	b := publish(0, orders, 1).Batches[0]
	l.do(state.Encode(&state.PublishScheduled{ID: ids[0], PolicyVersion: 1, Info: b.Info, SPKI: [32]byte{4},
		Records: b.Records}))
	l.do(state.Encode(&schedulestate.CancelScheduled{ID: ids[1], Admin: someone}))
	l.do(state.Encode(&schedulestate.PostponeScheduled{ID: ids[2], NextMs: firstEntryMs + dayMs, Reason: "no right"}))
	l.do(state.Encode(&state.RequeueScheduled{ID: ids[2], PolicyVersion: 1, Info: b.Info, SPKI: [32]byte{4},
		Records: b.Records}))
}

func (l *commandLog) kafka(orders topic.PartitionID) {
	offsets := []groupstate.CommittedOffset{{Partition: orders, Offset: 2, Metadata: []byte("note"), TTLMs: dayMs}}
	l.do(state.Encode(&groupstate.SetGeneration{Group: "members", By: someone,
		Generation: 1, ProtocolType: "consumer", Protocol: "range", Members: []groupstate.KafkaMember{{ID: "m",
			InstanceID: "i", Principal: someone, Chain: []byte{9}, ClientID: "c", Host: "h", SessionTimeoutMs: 10_000,
			RebalanceTimeoutMs: 20_000, Protocols: []groupstate.KafkaProtocol{{Name: "range", Metadata: []byte{2}}},
			Assignment: []byte{1}}}}))
	l.do(state.Encode(&groupstate.CommitOffsets{Group: "members", Generation: 1, Member: "m", Offsets: offsets,
		By: someone}))
	commit := groupstate.CommitOffsets{Group: "empty", Offsets: offsets, By: someone}
	l.do(state.Encode(&groupstate.ResetOffsets{CommitOffsets: commit}))
	l.do(state.Encode(&groupstate.DeleteOffsets{Group: "empty", Offsets: offsets, By: someone}))
	l.do(state.Encode(&commit))
	l.do(state.Encode(&groupstate.DeleteKafkaGroup{Group: "empty", By: someone}))

	ref := txnstate.TransactionRef{ID: "id", By: certificate(1, 1)}
	current := func() *txnstate.Transaction {
		t, ok := l.machine.View().Transaction(ref.ID, someone)
		if !ok {
			l.t.FailNow()
		}
		return t
	}
	produce := func() {
		ref.ProducerEpoch = current().ProducerEpoch
		p := publish(0, orders, 2)
		p.Producer, p.Batches[0].Epoch = txnstate.KafkaProducer(ref.Producer, true), uint64(ref.Epoch)
		l.do(state.Encode(&txnstate.AddToTransaction{TransactionRef: ref, Partitions: []topic.PartitionID{orders},
			Group: "empty"}))
		l.do(state.AppendProduce(nil, &producerstate.Produce{Oldest: true, Transaction: &ref, Publish: p}))
	}
	l.do(state.Encode(&txnstate.InitTransactions{TransactionRef: ref, NewProducer: 5, TimeoutMs: 60_000}))
	produce()
	l.do(state.Encode(&groupstate.StageOffsets{TransactionRef: ref, Commit: commit}))
	l.do(state.Encode(&txnstate.EndTransaction{TransactionRef: ref, Commit: true, NewEpoch: true, NewProducer: 6}))
	produce()
	l.do(state.Encode(&txnstate.AbortTransaction{ID: ref.ID, Principal: someone, Index: current().ChangedIndex,
		NewProducer: 7, By: someone}))
}

func (l *commandLog) segments(orders, table topic.PartitionID) {
	l.do(state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: orders, Low: 1}}}))
	l.do(state.Encode(&state.PurgeTopic{Name: "orders", By: someone,
		Offsets: []topicstate.LowOffset{{Partition: orders, Low: 2}}}))
	for range 4 {
		l.do(state.Encode(&state.RotateSegment{Segment: l.machine.View().Segment()}))
	}

	l.do(state.Encode(&state.BeginErase{Compact: true, By: someone}))
	round := l.machine.View().Applied()
	var removed batch.RunBuilder
	removed.Add(0, 3)
	l.do(state.Encode(&segmentstate.Merge{Output: plan.ID{First: 1, Last: 1, Generation: 1}, EraseMs: firstEntryMs,
		Inputs: []plan.ID{{First: 1, Last: 1}}, Lows: []plan.Low{{Partition: orders, Offset: 2}},
		Removals: plan.Removals{{Partition: table, End: 4, Offsets: removed.Runs()}}}))
	l.do(state.Encode(&state.MarkClean{Below: []topic.Position{{Partition: table, Offset: 4}}}))
	l.do(state.Encode(&segmentstate.EndErase{Index: round}))
}

func (l *commandLog) tiers(orders topic.PartitionID) {
	l.do(state.Encode(&state.AlterTopic{Name: "orders", Spec: protocol.TopicSpec{Tiered: true, LocalAge: time.Hour},
		By: someone}))
	l.do(state.Encode(&state.BeginTiering{ID: "marker"}))
	at := l.machine.View().Applied()
	part := tierstate.ObjectRange{Cluster: "one", At: at, Writer: 7, Random: 1 << 30,
		Pos:  300,
		Size: 70_000, Sum: [32]byte{1}}
	object := tierstate.TierLink{Base: 2, Next: 10, Bytes: 1 << 33, TotalBytes: 1 << 34, LastMs: firstEntryMs + 1,
		MaxMs: firstEntryMs + 2, Table: part}
	change := tierstate.TierChange{Partition: orders, Key: tierstate.TierKey{2}, Low: 2,
		Objects: []tierstate.TierLink{object},
		Bytes:   1 << 33, Counted: 2, FirstMs: firstEntryMs}
	r := l.do(state.Encode(&state.ChangeTiers{ID: "marker", At: at, Changes: []tierstate.TierChange{change}}))
	if r.Count != 1 {
		l.t.Errorf("the tier has not changed: %+v", r)
	}

	l.do(state.Encode(&tierstate.ChangeGCSnapshots{ID: "marker", Forget: []uint64{1}, Swept: 1,
		Add: tierstate.GCSnapshot{Index: at + 1, TimeMs: firstEntryMs, Key: tierstate.TierKey{3}, Location: part}}))
	l.do(state.Encode(&state.GiveUpRecords{Name: "orders", Partition: orders, Range: topic.OffsetRange{From: 8, End: 10},
		By: someone}))
	l.do(state.Encode(&state.BeginWriter{ID: 7}))
	l.do(state.Encode(&state.ResumeDeletions{StoredMs: firstEntryMs, By: someone}))
}

func (l *commandLog) protection() {
	l.do(state.Encode(&state.CreateTopic{Name: "ledger", Spec: protocol.TopicSpec{Protected: true}, By: someone}))
	l.do(state.Encode(&state.UnprotectTopic{Name: "ledger", By: someone}))
	l.do(state.Encode(&state.AlterTopic{Name: "ledger", Spec: protocol.TopicSpec{Protected: true}, By: someone}))
}

func (l *commandLog) attachments() {
	spec := protocol.GroupSpec{Topics: []string{"jobs"}}
	l.do(state.Encode(&groupstate.CreateGroup{Name: "early", Spec: spec, By: someone}))
	queue := l.do(state.Encode(&state.CreateTopic{Name: "jobs", Spec: protocol.TopicSpec{Queue: true}, By: someone})).Topic
	seen := l.machine.View().Applied()
	l.do(state.Encode(&groupstate.ReviewQueue{Queue: "jobs", Seen: seen,
		Groups: []groupstate.ReviewedGroup{{Group: "early", By: someone}}}))

	rights := groupstate.QueueRights{Seen: seen,
		Queues: []groupstate.QueueRight{{Queue: queue.Incarnation, Consumes: true}}}
	l.do(state.Encode(&groupstate.CreateAttachedGroup{Rights: rights,
		Name: "late", Spec: spec, By: someone}))
	l.do(state.Encode(&groupstate.DetachGroup{Queue: "jobs", Group: "late", By: someone}))
	l.do(state.Encode(&groupstate.AlterAttachedGroup{Rights: rights,
		Name: "late", Spec: protocol.GroupSpec{MaxDeliver: 2}, By: someone + "2"}))

	l.do(state.Encode(&groupstate.AttachGroup{Group: "kafka", By: someone, Rights: rights}))
	l.do(state.Encode(&groupstate.CommitOffsets{Group: "kafka", By: someone,
		Offsets: []groupstate.CommittedOffset{{Partition: queue.Partitions[0]}}}))
}

// kafkaConsumers lets a member of the consumer protocol join, commit with an older epoch, and leave.
func (l *commandLog) kafkaConsumers() {
	queue, _ := l.machine.View().Topic("jobs")
	epoch := l.machine.View().KafkaEpoch("consumers") + 2
	member := groupstate.KafkaMember{ID: "m", InstanceID: "i", Principal: someone, Chain: []byte{1}, ClientID: "c",
		Host:             "h",
		SessionTimeoutMs: 45_000, RebalanceTimeoutMs: 300_000,
		Epoch: epoch, PreviousEpoch: epoch - 1, Rack: "r", Assignor: "range",
		Subscribed: []topic.Name{"orders"}, Regex: "j.*",
		Owned: []groupstate.OwnedPartition{{ID: queue.Partitions[0], Epoch: epoch - 1, Revoking: true}}}

	l.do(state.Encode(&groupstate.ChangeConsumers{Group: "consumers", Epoch: epoch, Assignor: "range", By: someone,
		Changed: []groupstate.KafkaMember{member}}))
	l.do(state.Encode(&groupstate.CommitOffsets{Group: "consumers", Generation: epoch - 1, Member: "m", By: someone,
		Offsets: []groupstate.CommittedOffset{{Partition: queue.Partitions[0]}}}))
	l.do(state.Encode(&groupstate.ChangeConsumers{Group: "consumers", Revision: 1, Epoch: epoch + 1,
		Removed: []string{"m"}}))
}

func (l *commandLog) checkedGeneration() {
	set := groupstate.SetGeneration{Group: "checked", By: someone,
		Generation: 1,
		Members:    []groupstate.KafkaMember{{ID: "m", Principal: someone}}}

	l.do(state.Encode(&groupstate.SetCheckedGeneration{SetGeneration: set, CheckedMs: firstEntryMs}))
}

// prunedGroup prunes a group with its topic, and lets another identity restore both. In the second round, the staged
// group names its earlier importer.
func (l *commandLog) prunedGroup() {
	l.do(state.Encode(&state.CreateTopic{Name: "pruned", By: someone}))
	l.do(state.Encode(&groupstate.CreateGroup{Name: "pruned", By: someone,
		Spec: protocol.GroupSpec{Topics: []string{"pruned"}, DeadLetter: "dead"}}))

	for _, by := range []string{someone + "2", someone + "3"} {
		source := l.machine.View()
		t, _ := source.Topic("pruned")
		l.do(state.Encode(&state.DeleteTopic{Name: t.Name, By: by}))
		l.do(state.Encode(&state.PruneGroup{Name: "pruned", By: by}))

		id := l.do(state.Encode(&state.BeginImport{Name: t.Name, Spec: t.Spec, Ranges: []topic.OffsetRange{{}},
			CreatedMs: t.CreatedMs, Source: importstate.ImportSource{Topic: t.Name}, By: by})).Incarnation
		for i, piece := range source.ExportPositions(t, nil, "pruned") {
			l.do(state.Encode(&groupstate.StagePositions{Import: id, Number: uint64(i), Chunk: piece, By: by}))
		}

		placement := must(l.machine.View().PlanRestoredOffsets(id, t.Name, apply.MemoryBytesFull,
			func(topic.Name) bool { return true }))
		l.do(state.Encode(&state.EndImport{ID: id, Spec: t.Spec, By: by, Terms: placement.Terms}))
	}

	if g, ok := l.machine.View().Group("pruned"); !ok || len(g.RestoredBy) != 2 {
		l.t.Errorf("got the group %+v, want one that two identities have restored", g)
	}
}

// imports removes the queue jobs, and restores it with its groups. It then begins a copy, and aborts that.
func (l *commandLog) imports() {
	source := l.machine.View()
	queue, _ := source.Topic("jobs")
	l.do(state.Encode(&state.DeleteTopic{Name: "jobs", By: someone}))

	begin := state.BeginImport{Name: "jobs", Spec: queue.Spec, Ranges: []topic.OffsetRange{{From: 3, End: 4}},
		CreatedMs: queue.CreatedMs, By: someone, TopicsMax: 10, PartitionsMax: 1000,
		Source: importstate.ImportSource{Cluster: "one", Index: source.Applied(), Chain: 7, Topic: "jobs",
			Incarnation: queue.Incarnation}}
	id := l.do(state.Encode(&begin)).Incarnation

	record := batch.AppendRecord(nil, &batch.Record{Body: []byte("body")})
	stored := batch.Append(nil, &batch.Meta{BaseOffset: 3, Count: 1, TimeMs: firstEntryMs}, record)
	l.do(state.Encode(&state.AppendImport{ID: id, Batches: stored, By: someone, SPKI: [32]byte{4}, PolicyVersion: 1,
		Linked: []topic.GroupID{999}}))
	for i, piece := range source.ExportPositions(queue, nil) {
		l.do(state.Encode(&groupstate.StagePositions{Import: id, Number: uint64(i), Chunk: piece, By: someone}))
	}

	placement := must(l.machine.View().PlanRestoredOffsets(id, "jobs", apply.MemoryBytesFull,
		func(topic.Name) bool { return true }))
	l.do(state.Encode(&state.EndImport{ID: id, Spec: queue.Spec, By: someone, Terms: placement.Terms}))

	begin.Name = "copy"
	id = l.do(state.Encode(&begin)).Incarnation
	l.do(state.Encode(&state.AbortImport{ID: id, Name: "copy", By: someone}))
}

func (l *commandLog) recovery() {
	fence := func(old, next string) []byte {
		return state.Encode(&state.AddFence{By: someone,
			Fence: protocol.Fence{Old: old, New: next, Epoch: 9, Signer: []byte{1}, Signature: []byte{2}}})
	}
	l.do(state.Encode(&state.Recover{From: "one", Cluster: "two", Node: "n4", Lost: []string{"n1", "n5"}, Epoch: 9}))
	l.do(fence("one", "two"))
	l.do(state.Encode(&state.SettleFence{Old: "one", Gone: true}))
	l.do(fence("two", "three"))
	l.do(state.Encode(&state.Unfence{By: someone}))
}
