package state_test

import (
	"bytes"
	"errors"
	"runtime"
	"slices"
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
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/plan"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// every is one command of each kind, with every field set.
func every() [][]byte {
	records, _ := blob(2, "body")
	one, _ := blob(1, "body")
	spec := protocol.TopicSpec{Partitions: 2, MaxAge: 1 << 40 * time.Millisecond, MaxBytes: 1 << 33, MaxRecords: 70_000}
	return append([][]byte{
		state.Encode(&state.Init{ClusterID: "cluster-1"}),
		state.Encode(
			&state.CreateTopic{Name: "orders.eu", Spec: spec, IfNotExists: true, By: "spiffe://x/client/a",
				TopicsMax: 10, PartitionsMax: 1000}),
		state.AppendPublish(nil, &producerstate.Publish{Producer: [16]byte{1, 2}, Principal: "spiffe://x/client/a",
			SPKI: [32]byte{4}, PolicyVersion: 300, Batches: []producerstate.PublishBatch{{Partition: 1, Incarnation: 1,
				Epoch: 3, Sequence: 0, Info: batch.Info{Count: 2, Flags: batch.HasTTL, MinTTLMs: 60_000},
				Records: records}}}),
		state.Encode(
			&state.AlterTopic{Name: "orders.eu", Incarnation: 1, Reset: []string{"max_bytes", "max_records"},
				Spec: protocol.TopicSpec{Partitions: 3, MaxAge: 5 * time.Millisecond},
				By:   "spiffe://x/client/a", PartitionsMax: 9}),
		state.Encode(&policystate.SetPolicy{Expect: 0, Reset: true, Document: []byte("roles: {}"), By: "tool"}),
		state.Encode(
			&certstate.Revoke{Entry: certstate.Revocation{Kind: protocol.RevokeSerial, Value: "0a", Issuer: "CN=x",
				Reason: "lost"}, By: "spiffe://x/client/a"}),
		state.Encode(&state.DeleteTopic{Name: "orders.eu", Incarnation: 1, By: "spiffe://x/client/a"}),
		state.Encode(&state.RotateSegment{Segment: 1}),
		state.Encode(&state.Trim{Offsets: []topicstate.LowOffset{{Partition: 1, Low: 1},
			{Partition: 300, Low: 70_000}}}),
		state.Encode(
			&memberstate.SetMember{Member: memberstate.Member{Node: "n2", Disk: "d2", Peer: "n2:7421", Client: "n2:7420",
				Software: "1.0"}}),
		state.Encode(&memberstate.RemoveMember{Node: "n3"}),
		state.Encode(&memberstate.SetEncryptionKey{Node: "n2", Key: memberstate.EncryptionKey{5, 6}}),
		state.Encode(
			&memberstate.SetTicketKey{Number: 1,
				Copies: []memberstate.TicketCopy{{Node: "n2", To: memberstate.EncryptionKey{5, 6}, Ciphertext: []byte("sealed")}}}),
		state.Encode(
			&state.Recover{From: "cluster-1", Cluster: "cluster-2", Node: "n2", Lost: []string{"n1", "n4"}, Epoch: 9}),
		state.Encode(
			&groupstate.CreateGroup{Name: "billing", Spec: fullSpec(),
				Starts: []topic.Position{{Partition: 1, Offset: 70_000}}, By: "spiffe://x/client/a", GroupsMax: 300}),
		state.Encode(
			&groupstate.AlterGroup{Name: "billing", Spec: fullSpec(), By: "spiffe://x/client/a"}),
		state.Encode(
			&groupstate.ResetGroup{Name: "billing", ID: 1, Resets: 0, Starts: []topic.Position{{Partition: 1, Offset: 0}},
				By: "spiffe://x/client/a"}),
		state.Encode(&groupstate.DeleteGroup{Name: "unpaid", By: "spiffe://x/client/a"}),
		state.Encode(
			&groupstate.Settle{Group: "billing", ID: 1, Resets: 1, By: "spiffe://x/client/a", SPKI: [32]byte{3},
				PolicyVersion: 300, Items: []groupstate.Settlement{
					{Op: groupstate.SettleAck, Partition: 1, Offset: 70_000, Count: 300},
					{Op: groupstate.SettleRetry, Partition: 1, Offset: 1, Count: 2, Attempt: 3, DelayMs: 500},
					{Op: groupstate.SettleDead, Partition: 1, Offset: 2, Count: 1, Attempt: 4,
						DeadLetter: &groupstate.DeadLetter{Reason: "kept"}},
					{Op: groupstate.SettleDead, Partition: 1, Offset: 3, Count: 1, Attempt: 4,
						DeadLetter: &groupstate.DeadLetter{Reason: "bad", Target: 2,
							Info: batch.Info{Count: 1, Flags: batch.HasTTL, MinTTLMs: 60_000},
							Origin: batch.Origin{Topic: "orders.eu", Partition: 1, Offset: 3, TimeMs: 1 << 40,
								Publisher: "spiffe://x/client/b", SPKI: [32]byte{8}}, Records: records}},
				}}),
		state.Encode(
			&groupstate.ReplayDead{Group: "billing", ID: 1, By: "spiffe://x/client/a", Items: []groupstate.ReplayItem{
				{Record: topic.Position{Partition: 1, Offset: 2}},
				{Record: topic.Position{Partition: 1, Offset: 70_000},
					DeadLetter: topic.Position{Partition: 2, Offset: 300}}}}),
		state.Encode(
			&groupstate.PurgeDead{Group: "billing", ID: 1,
				Items:      []groupstate.Span{{Partition: 1, Offset: 2, Count: 300}},
				DeadLetter: "dead.billing", By: "spiffe://x/client/a"}),
		state.AppendPublish(nil,
			&producerstate.Publish{Producer: [16]byte{1, 3}, Atomic: true, Principal: "spiffe://x/client/a", SPKI: [32]byte{4},
				PolicyVersion: 300, Batches: []producerstate.PublishBatch{
					{Expects: true, Expect: 70_000, Partition: 1, Incarnation: 1, Epoch: 3, Sequence: 300, Acked: 200,
						Info: batch.Info{Count: 2, Flags: batch.HasTTL, MinTTLMs: 60_000}, Records: records},
					{Partition: 300, Info: batch.Info{Count: 2}, Records: records},
				}}),
		state.AppendSchedule(nil,
			&state.Schedule{DueMs: 1_700_000_060_000, DelayMs: 300,
				Publish: producerstate.Publish{Producer: [16]byte{1, 4}, Principal: "spiffe://x/client/a", SPKI: [32]byte{4},
					PolicyVersion: 300, Batches: []producerstate.PublishBatch{{Partition: 1, Incarnation: 1, Epoch: 3,
						Sequence: 300, Info: batch.Info{Count: 1, Flags: batch.HasTTL, MinTTLMs: 60_000},
						Records: one}}}}),
		state.Encode(
			&state.PublishScheduled{ID: 70_000, PolicyVersion: 300,
				Info: batch.Info{Flags: batch.HasTTL, MinTTLMs: 60_000}, SPKI: [32]byte{4}, Records: one}),
		state.Encode(&schedulestate.CancelScheduled{ID: 300, By: "spiffe://x/client/a"}),
		state.Encode(
			&state.RequeueScheduled{ID: 70_000, PolicyVersion: 300,
				Info: batch.Info{Flags: batch.HasTTL, MinTTLMs: 60_000}, SPKI: [32]byte{4}, Records: one}),
		state.Encode(&state.FinalizeUpgrade{Version: 1}),
		state.Encode(
			&schedulestate.PostponeScheduled{ID: 300, NextMs: 1_700_000_090_000, Reason: "no right"}),
		state.Encode(&state.AdvanceTime{ToMs: 1_700_000_000_001}),
		state.Encode(&state.CreateTopics{Names: []topic.Name{"bills.eu", "bills.us"}, Specs: []protocol.TopicSpec{spec, spec},
			By: "spiffe://x/client/a", TopicsMax: 10, PartitionsMax: 1000}),
		state.Encode(&groupstate.PauseGroup{Name: "billing", Paused: true}),
		state.Encode(&certstate.IssueLimitedCertificate{LastDayMs: 1 << 40,
			Previous: certificate(1, 0), Certificate: certificate(1, 1)}),
	}, commandsOfVersion2()...)
}

func commandsOfVersion2() [][]byte {
	part := tierstate.ObjectRange{Cluster: "cluster-1", At: 1, Random: 1 << 30,
		Pos: 300, Size: 9}
	return [][]byte{
		state.Encode(&state.BeginTiering{ID: "marker"}),
		state.Encode(&state.ChangeTiers{ID: "marker", At: 1, Changes: []tierstate.TierChange{{Partition: 1, Low: 1,
			Objects: []tierstate.TierLink{{Base: 1, Next: 2, Table: part, LastMs: 2, MaxMs: 3}}, Bytes: 1 << 33, FirstMs: 1}}}),
		state.Encode(&state.GiveUpRecords{Name: "a", Partition: 1, Range: topic.OffsetRange{From: 1, End: 2}, By: "admin"}),
		state.Encode(&state.BeginImport{Name: "back", Source: importstate.ImportSource{Cluster: "cluster-1", Index: 300},
			Ranges: []topic.OffsetRange{{From: 1, End: 3}}, By: "admin"}),
		state.Encode(&state.AppendImport{ID: 1, Batches: sourceBatch(1, 3, 1), By: "admin"}),
		state.Encode(&groupstate.StagePositions{Import: 1, Chunk: []byte{1}, By: "admin"}),
		state.Encode(&state.EndImport{ID: 1, Spec: protocol.TopicSpec{Compact: true}, By: "admin"}),
		state.Encode(&state.AbortImport{ID: 1, Name: "back", By: "admin"}),
		checkedGeneration(1, groupstate.KafkaMember{ID: "m"}),
		changeConsumers(0, 2, []string{"n"}, consumer("m", 2, 1, 2), subscriber("o", "a.*", "b")),
		state.Encode(&state.BeginWriter{ID: 1 << 31}),
		state.Encode(&state.ResumeDeletions{StoredMs: 1 << 40, By: "admin"}),
		state.Encode(&state.UnprotectTopic{Name: "t", By: "admin"}),
		state.Encode(&tierstate.ChangeGCSnapshots{ID: "marker",
			Add:    tierstate.GCSnapshot{Index: 1, TimeMs: 2, Location: part},
			Forget: []uint64{300}, Swept: 1}),
		state.Encode(&groupstate.SettleAndPostpone{Group: "g", ID: 1,
			Items: []groupstate.Settlement{{Op: groupstate.SettlePostpone, Partition: 1, Count: 1, Attempt: 1, DelayMs: 5}}}),
		state.Encode(&groupstate.SettleSkipped{Group: "g", ID: 1,
			Items: []groupstate.Settlement{{Skipped: groupstate.SkipExpired, Partition: 1, Count: 2}}}),
	}
}

func fullSpec() protocol.GroupSpec {
	return protocol.GroupSpec{Topics: []string{"orders.eu", "bills.>"}, Order: protocol.OrderKey,
		AckWait: 30 * time.Second, MaxDeliver: 5,
		Backoff: []time.Duration{time.Second, 30 * time.Second}, DeadLetter: "dead.billing", MaxInFlight: 1_000,
		Filters: []protocol.HeaderFilter{{Name: "region", Value: []byte("eu")}, {Name: "size", Value: []byte("")}}}
}

func entryOf(cmds ...[]byte) []byte {
	b := state.AppendEntryHeader(nil, 1_700_000_000_000)
	for _, c := range cmds {
		b = state.AppendCommand(b, c)
	}
	return b
}

// TestRecode: decode and encode give the same bytes, for every kind.
func TestRecode(t *testing.T) {
	for _, c := range every() {
		again, err := state.Recode(c)
		if err != nil || !bytes.Equal(again, c) {
			t.Errorf("recode %x: %x, %v", c, again, err)
		}
	}
}

// TestMalformed: a truncated frame and an unknown version each give their own error, and change nothing visible. An
// unreadable command is refused, so every node can apply its entry, any number of times.
func TestMalformed(t *testing.T) {
	suite.Need(t, suite.Check)
	run := func(b []byte) error {
		m := state.New(apply.Limits{})
		var e apply.Effects
		err := m.Apply(1, b, &e)
		if err != nil && m.View().Applied() != 0 {
			t.Errorf("an entry with an error is visible: %x", b)
		}
		return err
	}

	refused := func(cmd []byte) bool {
		m := state.New(apply.Limits{})
		before := m.Digest()
		var e apply.Effects
		if err := m.Apply(1, entryOf(cmd, every()[0]), &e); err != nil {
			t.Errorf("command %x: %v", cmd, err)
			return false
		}

		clean := state.New(apply.Limits{})
		err := clean.Apply(1, entryOf(every()[0]), new(apply.Effects))
		m.ForgetChain()
		clean.ForgetChain()
		if err != nil || m.Digest() != clean.Digest() || m.Digest() == before {
			t.Errorf("command %x was refused and left a trace: %v", cmd, err)
		}

		return e.Results[0].Status == apply.StatusInvalid && e.Results[1].Status == apply.StatusOK &&
			errors.Is(state.Check(cmd), state.ErrMalformed)
	}

	whole := entryOf(every()...)
	if err := run(whole); err != nil {
		t.Fatal(err)
	}

	ends := map[int]bool{len(whole): true}
	for n, at := 0, state.EntryHeaderBytes; at < len(whole); n++ {
		ends[at] = true
		at += state.CommandOverheadBytes + len(every()[n])
	}

	for n := range whole {
		if err := run(whole[:n]); ends[n] != (err == nil) || err != nil && !errors.Is(err, state.ErrMalformed) {
			t.Errorf("cut at %d of %d: %v", n, len(whole), err)
		}
	}

	for _, c := range every() {
		for n := range c {
			if !refused(c[:n]) {
				t.Errorf("command %x cut at %d is not refused", c, n)
			}
		}
		if !refused(append(c[:len(c):len(c)], 0)) {
			t.Errorf("command %x with a byte behind is not refused", c)
		}
	}

	flip := func(b []byte, at int, to byte) []byte {
		b = bytes.Clone(b)
		b[at] = to
		return b
	}

	publish, newer := every()[2], format.Command.Newest()+1
	for _, c := range []struct {
		name string
		b    []byte
		want error
	}{
		{"entry version 0", flip(whole, 0, 0), state.ErrMalformed},
		{"newer entry", flip(whole, 0, newer), state.ErrVersion},
		{"time negative", flip(whole, 1, 0x80), state.ErrMalformed},
		{"time far away", flip(whole, 2, 0x01), state.ErrMalformed},
		{"newer command", entryOf(flip(publish, 0, newer)), state.ErrVersion},
		{"upgrade to a newer program", entryOf(state.Encode(&state.FinalizeUpgrade{Version: 200})),
			state.ErrVersion},
		{"cluster of a newer program", entryOf(state.Encode(&state.Init{ClusterID: "c", Version: 200})),
			state.ErrVersion},
		{"kind of a newer program", entryOf(flip(publish, 1, 200)), state.ErrVersion},
		{"length lies", append(state.AppendEntryHeader(nil, 1), 0xff, 0xff, 0xff, 0xff, 1), state.ErrMalformed},
	} {
		if err := run(c.b); !errors.Is(err, c.want) {
			t.Errorf("%s: %v", c.name, err)
		}
	}

	for name, cmd := range map[string][]byte{
		"command version 0": flip(publish, 0, 0), "kind 0": flip(publish, 1, 0),
		"version of a later kind": flip(publish, 0, 2), "version before the kind": flip(commandsOfVersion2()[0], 0, 1),
		"kind of other fields": flip(publish, 1, 3),
		"too many fields":      flip(publish, 2, 0x9d), "empty command": nil,
	} {
		if !refused(cmd) {
			t.Errorf("%s: it is not refused", name)
		}
	}
}

// TestPublishFields: a publish that no broker can have made is malformed.
func TestPublishFields(t *testing.T) {
	records, info := blob(2, "x")
	good := producerstate.Publish{Principal: "p", Batches: []producerstate.PublishBatch{{Partition: 1, Info: info,
		Records: records}}}
	for name, change := range map[string]func(*producerstate.Publish){
		"no record":           func(p *producerstate.Publish) { p.Batches[0].Info.Count = 0 },
		"more than the bytes": func(p *producerstate.Publish) { p.Batches[0].Info.Count = uint32(len(records) + 1) },
		"too many records": func(p *producerstate.Publish) {
			p.Batches[0].Info.Count, p.Batches[0].Records = 65_536, make([]byte, 70_000)
		},
		"no batch":            func(p *producerstate.Publish) { p.Batches = nil },
		"too many batches":    func(p *producerstate.Publish) { p.Batches = slices.Repeat(p.Batches, 1025) },
		"too many at once":    func(p *producerstate.Publish) { p.Atomic, p.Batches = true, slices.Repeat(p.Batches, 129) },
		"unknown flags":       func(p *producerstate.Publish) { p.Batches[0].Info.Flags = 0x80 },
		"no principal":        func(p *producerstate.Publish) { p.Principal = "" },
		"long principal":      func(p *producerstate.Publish) { p.Principal = strings.Repeat("x", 2_049) },
		"principal not UTF-8": func(p *producerstate.Publish) { p.Principal = "\xff" },
	} {
		c := good
		c.Batches = slices.Clone(c.Batches)
		change(&c)
		if err := state.Check(state.AppendPublish(nil, &c)); !errors.Is(err, state.ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}

	if err := state.Check(state.AppendPublish(nil, &good)); err != nil {
		t.Error(err)
	}
}

// TestIndexMustRise: an entry is applied once.
func TestIndexMustRise(t *testing.T) {
	m := state.New(apply.Limits{})
	var e apply.Effects
	for _, c := range []struct {
		index uint64
		ok    bool
	}{{0, false}, {5, true}, {5, false}, {4, false}, {9, true}} {
		if err := m.Apply(c.index, entryOf(), &e); (err == nil) != c.ok {
			t.Errorf("apply %d: %v", c.index, err)
		}
	}
}

// FuzzApply (P-04): any bytes are applied or refused, without panic and with bounded memory. A frame that is whole
// fails for nothing but a newer version. Check agrees with Apply; what is accepted is encoded the same again; the state
// is one that a start can restore.
func FuzzApply(f *testing.F) {
	seeds := [][]byte{entryOf(every()...), entryOf()}
	for _, c := range every() {
		seeds = append(seeds, entryOf(c), entryOf(every()[1], c))
	}

	if len(seeds) != 2+2*len(every()) {
		f.Fatalf("%d seeds", len(seeds))
	}

	for _, s := range seeds {
		f.Add(s)
	}

	f.Add(entryOf(append(every()[1:2], kafkaGroupCommands()...)...))
	f.Add(entryOf(append(every(), detach(1, 0, 1))...))
	f.Add(entryOf(every()[1], state.Encode(&state.MarkClean{Below: []topic.Position{{Partition: 1}}})))
	f.Add(entryOf(sampleMerge(plan.Low{Partition: 1, Offset: 300})))
	f.Add([]byte("\x01\x00\x00000000\x00\x00\x00\r\x01!00000000000")) // Check refuses its only command

	// A topic whose max_age is beyond the longest duration.
	f.Add(entryOf([]byte("\x01\x03\x96\xa1a\x92\x92\x010\x92\x02\xcf00000000\xc3\xa10\x01\x01")))
	f.Fuzz(func(t *testing.T, b []byte) {
		m := state.New(apply.Limits{Partitions: 1_000, TopicPartitions: 1_000})
		before := m.Digest()
		var e apply.Effects
		var was, is runtime.MemStats
		runtime.ReadMemStats(&was)
		err := m.Apply(1, b, &e)
		runtime.ReadMemStats(&is)
		if got, most := is.TotalAlloc-was.TotalAlloc, uint64(4<<20+64*len(b)); got > most {
			t.Errorf("%d bytes made Apply allocate %d", len(b), got)
		}

		if err != nil {
			if !errors.Is(err, state.ErrMalformed) && !errors.Is(err, state.ErrVersion) {
				t.Errorf("untyped error: %v", err)
			}
			return
		}

		if len(b) > state.EntryHeaderBytes && m.Digest() == before {
			t.Error("an applied entry left no trace")
		}
		if again, err := state.Restore(apply.Limits{Partitions: 1_000, TopicPartitions: 1_000},
			from(encoded(m.Checkpoint()))); err != nil || again.Digest() != m.Digest() {
			t.Errorf("no start can take up the state behind %x: %v", b, err)
		}

		for n, rest := 0, b[state.EntryHeaderBytes:]; len(rest) > 0; n++ {
			size := int(rest[0])<<24 | int(rest[1])<<16 | int(rest[2])<<8 | int(rest[3])
			cmd := rest[4 : 4+size]
			rest = rest[4+size:]
			if err := state.Check(cmd); err != nil {
				if e.Results[n].Status != apply.StatusInvalid || !errors.Is(err, state.ErrMalformed) {
					t.Errorf("Check says %v, and it was applied: %+v", err, e.Results[n])
				}
				continue
			}

			if again, err := state.Recode(cmd); err != nil || !bytes.Equal(again, cmd) {
				t.Errorf("recode %x: %x, %v", cmd, again, err)
			}
		}

		for _, a := range e.Appends {
			var out batch.Batch
			if rest, err := batch.Parse(a.Raw, &out); err != nil || len(rest) != 0 || out.BaseOffset != a.Base ||
				out.Count != a.Count {
				t.Errorf("stored batch: %v", err)
			}
		}
	})
}
