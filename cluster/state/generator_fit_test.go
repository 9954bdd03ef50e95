package state_test

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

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
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
)

// fit adapts a filled struct to the state, as a proposer would. It gets the parts of a command before the command.
// Types whose fields are independent of each other need no case.
func (g *generator) fit(c any) {
	g.fitPublish(c)
	g.fitTopic(c)
	g.fitGroup(c)
	g.fitKafka(c)
	g.fitStorage(c)
	g.fitImport(c)
	g.fitCertificate(c)
	g.fitCluster(c)
}

func (g *generator) fitPublish(c any) {
	scheduled := func() topic.Offset {
		return cmp.Or(choose(g, slices.Collect(g.view.Schedule(0))...), &schedulestate.Scheduled{}).ID
	}

	switch c := c.(type) {
	case *producerstate.PublishBatch:
		c.Info.Count = 1 + g.Uint32N(5)
		if g.oneIn(25) {
			c.Info.Count = 150
		}
		c.Records, _ = blob(int(c.Info.Count), "body")
		c.Expects = g.oneIn(10)
		c.Expect = choose(g, c.Expect, g.part.Next)
	case *producerstate.Publish:
		if !g.oneIn(10) {
			slices.SortFunc(c.Batches, func(a, b producerstate.PublishBatch) int {
				return cmp.Compare(a.Partition,
					b.Partition)
			})
			c.Batches = slices.CompactFunc(c.Batches,
				func(a, b producerstate.PublishBatch) bool { return a.Partition == b.Partition })
		}
		c.Producer = [16]byte{g.producer}
		if g.oneIn(40) {
			c.Producer = txnstate.KafkaProducer(9, false)
		}
		for i := range c.Batches {
			g.continueSequence(c, &c.Batches[i], c.Batches[i].Partition)
		}
	case *producerstate.PlainPublish:
		c.Key[1] = g.producer
		c.UntracedDigest = choose(g, c.UntracedDigest, [16]byte{})
	case *producerstate.Produce:
		g.fitProduce(c)
	case *state.Schedule:
		c.Key = choose(g, c.Key, [16]byte{})
		c.UntracedDigest = choose(g, c.UntracedDigest, [16]byte{})
		c.Credential = choose(g, nil, nil, c.Credential)
		c.DueMs = choose(g, 0, 0, c.DueMs, c.DueMs, c.DueMs, c.DueMs+state.ScheduleAheadMax)
		c.Publish.Batches = c.Publish.Batches[:1]
		b := &c.Publish.Batches[0]
		b.Records, _ = blob(1, "body")
		b.Info.Count = 1
		g.continueSequence(&c.Publish, b, g.view.SchedulePartition())
	case *state.PublishScheduled:
		c.ID = scheduled()
	case *state.RequeueScheduled:
		c.ID = scheduled()
	case *schedulestate.PostponeScheduled:
		c.ID = scheduled()
	case *schedulestate.CancelScheduled:
		c.ID = scheduled()
	}
}

// continueSequence numbers b after its producer's last batch, or begins a new epoch as a forgotten producer must.
func (g *generator) continueSequence(c *producerstate.Publish, b *producerstate.PublishBatch, id topic.PartitionID) {
	last := g.batches[windowKey(c.Principal, c.Producer, id)]
	b.Epoch = last.Epoch
	b.Sequence = last.BaseSequence + uint64(last.Count)
	if g.oneIn(3) {
		b.Epoch++
		b.Sequence = 0
	}
	b.Acked = choose(g, 0, 0, b.Sequence)
}

func (g *generator) fitProduce(c *producerstate.Produce) {
	p := &c.Publish
	b := &p.Batches[0]
	c.Adds = !g.oneIn(4)
	if g.txn.Producer == 0 || g.oneIn(3) {
		c.Transaction = nil
		p.Producer = choose(g, [16]byte{}, txnstate.KafkaProducer(g.Int64N(20), false), txnstate.KafkaProducer(1, false))
		g.continueSequence(p, b, b.Partition)
		b.Sequence += choose[uint64](g, 0, 0, 0, 7)
		return
	}

	p.Producer = txnstate.KafkaProducer(g.txn.Producer, true)
	last := g.batches[windowKey(p.Principal, p.Producer, b.Partition)]
	b.Epoch = uint64(g.txn.Epoch)
	b.Sequence = 0
	if last.Epoch == b.Epoch {
		b.Sequence = last.BaseSequence + uint64(last.Count)
	}
}

func (g *generator) fitTopic(c any) {
	switch c := c.(type) {
	case *state.CreateTopics:
		c.Specs = slices.Repeat(c.Specs[:1], len(c.Names))
		c.Names[0] = topic.Name(g.family + ".b")
	case *state.AlterTopic:
		c.Spec.Partitions = choose(g, 0, 0, 0, c.Spec.Partitions, g.topic.Spec.Partitions+1)
		c.Reset = choose(g, nil, nil, []string{"max_age", "max_bytes", "max_records"}, []string{"compact"})
		switch {
		case g.oneIn(2):
		case g.topic.Spec.Queue:
			c.Spec = protocol.TopicSpec{}
			c.Reset = []string{"queue"}
		default:
			c.Spec = choose(g, protocol.TopicSpec{Queue: true}, protocol.TopicSpec{Queue: true},
				protocol.TopicSpec{MaxRecords: 50})
		}
		if g.oneIn(5) {
			c.Spec.KafkaConfigs = fmt.Sprint("replicas=", 1+g.IntN(2))
		}
	case *topicstate.LowOffset:
		c.Low = min(c.Low, g.part.Low+3) // Most records should live long enough to be consumed.
	}
}

func (g *generator) fitGroup(c any) {
	cursor := orEmpty(g.view.Cursor(g.group.ID, g.part.ID))
	unsettled := min(cursor.AckFloor+topic.Offset(choose(g, 0, 0, 1, 2, 5)), max(g.part.Next-1, 0))
	deadLetters := orEmpty(g.view.Topic(g.group.Spec.DeadLetterTopic()))
	letters, _ := g.view.Partition(choose(g, deadLetters.Partitions...))
	letter := topic.Position{Partition: letters.ID, Offset: max(letters.Next-topic.Offset(1+g.IntN(3)), 0)}
	var parked []topic.Offset
	for at := range cursor.Parked() {
		parked = append(parked, at)
	}

	switch c := c.(type) {
	case *groupstate.AlterGroup:
		c.Spec = choose(g, protocol.GroupSpec{Topics: c.Spec.Topics}, protocol.GroupSpec{DeadLetter: c.Spec.DeadLetter},
			protocol.GroupSpec{MaxDeliver: 3}, c.Spec)
		c.Reset = choose(g, nil, nil, nil, []string{"dead_letter"}, []string{"max_deliver"})
	case *groupstate.Lease:
		c.Offset = unsettled
		c.Attempt = cursor.Attempt(unsettled).Count + 1
	case *groupstate.Settlement:
		c.Op = choose(g, groupstate.SettleAck, groupstate.SettleRetry, groupstate.SettleDead, groupstate.SettleDead,
			groupstate.SettleRelease)
		c.Offset = choose(g, unsettled, unsettled, unsettled, min(c.Offset, unsettled))
		c.Count = min(c.Count, uint32(max(g.part.Next-c.Offset, 1)))
		if c.Op == groupstate.SettleDead || c.Op == groupstate.SettleRelease {
			c.Count = 1
		}
		c.Attempt = cursor.Attempt(c.Offset).Count + 1
		c.Skipped = groupstate.SkipReason(g.IntN(4))
		c.DeadLetter.Target = choose(g, 0, letters.ID, letters.ID, letters.ID)
	case *groupstate.SettleAndPostpone:
		c.Items[0].Op = groupstate.SettlePostpone
	case *groupstate.ReplayItem:
		c.DeadLetter = letter
		if len(parked) > 0 && g.oneIn(2) {
			c.Record.Offset = choose(g, parked...)
			c.DeadLetter = topic.Position{}
		}
	case *groupstate.Span:
		c.Position = choose(g, letter, topic.Position{Partition: g.part.ID, Offset: choose(g, parked...)})
	case *groupstate.PurgeDead:
		c.DeadLetter = deadLetters.Name
	case *groupstate.QueueRight:
		c.Queue = choose(g, c.Queue, c.Queue, deadLetters.Incarnation)
		c.Consumes = !g.oneIn(3)
	case *groupstate.AttachGroup:
		if g.group.ID == 0 || g.oneIn(3) {
			c.Group = g.kafkaName
			c.ID = 0
		}
	case *groupstate.DetachGroup:
		c.Group = choose(g, g.groupName, g.kafkaName)
	case *groupstate.ReviewedGroup:
		c.Group = choose(g, g.groupName, g.kafkaName)
		c.By = choose(g, g.view.GroupUsers(c.Group)...)
	}
}

func (g *generator) fitKafka(c any) {
	member := choose(g, g.kafka.Members...)
	switch c := c.(type) {
	case *groupstate.KafkaMember:
		c.InstanceID = choose(g, "", "", c.InstanceID)
		c.Regex = choose(g, "", "jobs.*")
		c.Away = g.oneIn(8)
		c.Protocols = subscriptionOf([]string{string(g.topicName)}).Protocols
		c.Assignment = choose(g, nil, binary.BigEndian.AppendUint64(slices.Clone(c.Protocols[0].Metadata), 1<<32))
		c.Epoch = g.view.KafkaEpoch(g.kafkaName)
		c.Owned = choose(g, nil, []groupstate.OwnedPartition{{ID: g.part.ID, Epoch: max(c.Epoch-1, 0)}})
		c.Subscribed = choose(g, nil, c.Subscribed[:1])
	case *groupstate.KafkaGeneration:
		c.Generation = g.kafka.Generation + 1
		c.ProtocolType = choose(g, groupstate.ConsumerProtocol, groupstate.ConsumerProtocol, "connect")
		c.Members = choose(g, nil, c.Members[:1], c.Members)
	case *groupstate.ChangeConsumers:
		c.Revision = g.kafka.Revision
		c.Epoch = g.view.KafkaEpoch(g.kafkaName) + 1
		c.Changed = choose(g, nil, c.Changed[:1], c.Changed[:1], c.Changed)
		c.Removed = choose(g, nil, []string{member.ID}, []string{"id0", "id1", "id2"})
	case *groupstate.CommittedOffset:
		c.Offset += choose[topic.Offset](g, 0, 0, 0, 100)
	case *groupstate.CommitOffsets:
		c.Member = choose(g, member.ID, member.ID, "")
		c.By = cmp.Or(member.Principal, g.by)
		c.Generation = g.kafka.Generation
		if g.kafka.Type == groupstate.KafkaConsumerGroup {
			c.Generation = max(member.Epoch-g.IntN(2), 0)
		}
	case *txnstate.InitTransactions:
		c.ProducerEpoch = choose(g, c.ProducerEpoch, txnstate.ProducerEpoch{})
	case *txnstate.AbortTransaction:
		c.ID = g.txnID
		c.Index = g.txn.ChangedIndex
	}
}

func (g *generator) fitStorage(c any) {
	tiering := g.view.Tiering()
	switch c := c.(type) {
	case *state.RotateSegment:
		c.Segment = g.view.Segment()
	case *segmentstate.EndErase:
		c.Index = g.view.Erasure().Index
	case *segmentstate.Merge:
		g.fitMerge(c)
	case *state.MarkClean:
		c.Below[0].Offset = g.view.NextOffset(c.Below[0].Partition)
	case *tierstate.TierChange:
		g.fitTierChange(c)
	case *state.ChangeTiers:
		c.ID = tiering.ID
	case *tierstate.ChangeGCSnapshots:
		c.ID = tiering.ID
		c.Add.Index = choose(g, 0, g.view.Applied(), g.view.Applied())
		c.Forget = []uint64{choose(g, tiering.GCSnapshots...).Index}
		c.Swept = g.view.Applied()
	case *state.GiveUpRecords:
		c.Range.From = min(c.Range.From, max(g.part.Local()-1, 0))
		c.Range.End = c.Range.From + 1
	}
}

func (g *generator) fitMerge(c *segmentstate.Merge) {
	layout := g.view.Layout()
	if len(layout.Segments) == 0 {
		return
	}

	first := g.IntN(len(layout.Segments))
	inputs := layout.Segments[first:min(first+1+g.IntN(2), len(layout.Segments))]
	*c = segmentstate.Merge{Output: plan.ID{First: inputs[0].First, Last: inputs[len(inputs)-1].Last,
		Generation: layout.Generation + 1}, EraseMs: choose(g, 0, c.EraseMs)}
	if g.oneIn(6) { // a deletion
		return
	}

	c.Inputs = slices.Clone(inputs)
	if len(layout.Merges) > 0 && g.oneIn(4) { // A replica lacks the last merge, so it is done again.
		last := layout.Merges[len(layout.Merges)-1]
		c.Inputs = slices.Clone(last.Inputs)
		c.Output.First = last.Output.First
		c.Output.Last = last.Output.Last
	}
	c.Checkpoint = len(c.Inputs) == 1 && g.oneIn(2)
	c.Lows = []plan.Low{{Partition: g.part.ID, Offset: g.part.Low}}

	p, _ := g.view.Partition(choose(g, 0, g.part.ID, g.part.ID, g.view.SchedulePartition()))
	if p.Next-p.Low >= 3 {
		c.Removals = plan.Removals{{Partition: p.ID, Base: p.Next - 3, End: p.Next, Offsets: "\x01\x02"}}
	}
}

func (g *generator) fitTierChange(c *tierstate.TierChange) {
	link := c.Objects[0]
	*c = tierstate.TierChange{Partition: g.part.ID, Key: tierstate.TierKey{1}, Low: g.part.Low, Bytes: 100,
		FirstMs: c.FirstMs}

	var last tierstate.TierLink
	if tier := g.part.Tier; tier != nil {
		last = tier.Links[len(tier.Links)-1]
		c.Before = tier.End
		if g.oneIn(4) { // The first object is written again, without its deleted records.
			c.Replaced = slices.Clone(tier.Links[:1])
			c.Objects = slices.Clone(tier.Links[:1])
			c.Objects[0].Base = c.Low
			return
		}
	}

	for at := g.part.Local(); at < g.view.Stable(g.part.ID) && len(c.Objects) < tierstate.TierObjectsMax; at = link.Next {
		link.Number = last.Number + 1
		link.Base = at
		link.Next = min(at+choose[topic.Offset](g, 1, 1, 3), g.view.Stable(g.part.ID))
		link.TotalBytes = last.TotalBytes + link.Bytes
		c.Objects = append(c.Objects, link)
		last = link
	}
}

// fitImport restores the scene's topic as it was before its last removal.
func (g *generator) fitImport(c any) {
	before := cmp.Or(g.removed[g.topicName], &g.view.GroupView)
	source := orEmpty(before.Topic(g.topicName))
	imp := cmp.Or(g.view.Import(g.topicName), &importstate.Import{})
	target := cmp.Or(g.view.TopicByIncarnation(imp.ID), &topicstate.Topic{})

	switch c := c.(type) {
	case *state.BeginImport:
		c.Source = importstate.ImportSource{Cluster: g.view.ClusterID(), Index: before.Applied(), Topic: g.topicName}
		c.Spec = source.Spec
		c.CreatedMs = source.CreatedMs
		c.AddedMs = slices.Clone(source.AddedMs)
		c.Ranges = nil
		for _, id := range source.Partitions {
			p, _ := before.Partition(id)
			c.Ranges = append(c.Ranges, topic.OffsetRange{From: p.Low, End: p.Next})
		}
		if c.Ranges == nil {
			c.Ranges = []topic.OffsetRange{{From: 1, End: 3}}
		}
	case *groupstate.StagePositions:
		c.Import = imp.ID
		c.By = imp.By
		chunks := before.ExportPositions(source, g.removed, g.groupName)
		c.Number = uint64(min(g.staged[imp.ID], len(chunks)-1))
		c.Chunk = chunks[c.Number]
		g.staged[imp.ID]++
	case *state.AppendImport:
		c.ID = imp.ID
		c.By = imp.By
		c.Linked = nil
		for group := range g.view.DeadLetterGroups(g.topicName) {
			c.Linked = append(c.Linked, group.ID)
		}
		for i, r := range imp.Ranges {
			if next := g.view.NextOffset(target.Partitions[i]); next < r.End {
				c.Partition = uint32(i)
				c.Batches = g.importedBatches(next, r.End)
			}
		}
	case *state.EndImport:
		c.ID = imp.ID
		c.By = imp.By
		c.Spec = source.Spec
		denied := choose(g, "", "", "", "", g.groupName)
		offsets, err := g.view.PlanRestoredOffsets(imp.ID, imp.Name, g.view.LeastMemory(),
			func(group topic.Name) bool { return group != denied })
		if err == nil { // Otherwise the random terms stay, and the command is refused.
			c.Terms = offsets.Terms
			c.Terms.AllowOthers = g.oneIn(2)
		}
	case *state.AbortImport:
		imp = cmp.Or(choose(g, slices.Collect(g.view.Imports())...), imp)
		c.ID = imp.ID
		c.Name = imp.Name
		c.By = choose(g, "", c.By, c.By)
	}
}

// importedBatches covers the offsets from next to end, and sometimes repeats, skips or exceeds one.
func (g *generator) importedBatches(next, end topic.Offset) []byte {
	if g.oneIn(6) {
		next = max(next+choose[topic.Offset](g, -1, 0, 1), 0)
		end = max(end+choose[topic.Offset](g, 0, 1), next+1)
	}

	first := sourceBatch(next, next+1, g.view.TimeMs())
	if next+1 == end {
		return first
	}

	gap := batch.VoidMeta(uint32(end - next - 1))
	gap.BaseOffset = next + 1
	return append(first, choose(g, batch.Append(nil, &gap, nil), sourceBatch(next+1, end, g.view.TimeMs()))...)
}

func (g *generator) fitCertificate(c any) {
	token := cmp.Or(choose(g, slices.Collect(g.view.Tokens("", g.nowMs))...), &certstate.Token{})
	switch c := c.(type) {
	case *certstate.Token:
		c.Hash[1] = byte(g.IntN(50))
		c.Used = false
		c.Removed = false
	case *certstate.RemoveToken:
		c.Hash = choose(g, token.Hash, c.Hash)
	case *certstate.IssueCertificate:
		n := g.unique()
		c.Certificate = certificate(n, n)
		c.Certificate.ExpiresMs = g.nowMs + choose[int64](g, 10_000, dayMs)
		if token.Principal != "" && !g.oneIn(3) { // an enrollment
			c.Certificate.Principal = token.Principal
			c.Token = token.Hash
			c.Previous = certstate.Certificate{}
			return
		}
		c.Certificate.Principal = c.Previous.Principal
		c.Certificate.Serial = fmt.Sprintf("%.24s%016x", c.Previous.Serial, n)
	case *certstate.Revocation:
		cert := g.issuedCertificate()
		*c = choose(g, certstate.Revocation{Kind: protocol.RevokeSerial, Value: cert.Serial, Issuer: cert.Issuer},
			certstate.Revocation{Kind: protocol.RevokeSPKI, Value: cert.SPKI},
			certstate.Revocation{Kind: protocol.RevokeIdentity, Value: choose(g, "spiffe://x/c", "spiffe://x/d")})
	case *certstate.Revoke:
		if listed := g.view.Revocations(); c.Remove && len(listed) > 0 {
			c.Entry = choose(g, listed...)
		}
	case *certstate.RevokeSince:
		c.SinceMs = choose(g, 0, c.SinceMs)
		c.UndoMs = choose(g, 0, g.nowMs)
	}
}

func (g *generator) fitCluster(c any) {
	id := g.view.ClusterID()
	switch c := c.(type) {
	case *state.Init:
		c.ClusterID = choose(g, id, c.ClusterID)
	case *state.AdvanceTime:
		if g.flooding {
			c.ToMs = g.nowMs + int64(g.unique())
		}
	case *policystate.SetPolicy:
		c.Expect = g.view.Policy().Version
	case *memberstate.SetMemory:
		c.Bytes = choose[uint64](g, 0, 0, apply.MemoryBytesFull, apply.MemoryBytesFull, 7<<30, 4<<30)
		if g.flooding {
			c.Bytes = 1 // the least memory that counts
		}
	case *memberstate.SetMember:
		known, _ := g.view.Member(g.node)
		c.Member.Disk = cmp.Or(known.Disk, c.Member.Disk)
	case *memberstate.SetTicketKey:
		c.Number = g.view.TicketNumber() + 1
		known, _ := g.view.Member(g.node)
		c.Copies = c.Copies[:1]
		c.Copies[0].To = known.EncryptionKey
	case *state.Recover:
		c.From = id
		c.Cluster = fmt.Sprint("c", g.unique())
		c.Node = choose(g, "", c.Node)
	case *state.AddFence:
		ancestor := cmp.Or(choose(g, g.view.Ancestors()...), &state.Ancestor{})
		c.Old = ancestor.Cluster
		c.New = id
		if g.oneIn(3) {
			c.Old = id
			c.New = choose(g, "next1", "next2")
		}
	case *state.SettleFence:
		c.Old = choose(g, g.view.Fencing().Offers...).Old
	}
}
