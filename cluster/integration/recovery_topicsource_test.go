package integration

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/storage/plan"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// readTopic returns the body at each offset of a topic with one partition, and "-" for an offset without a record.
func readTopic(t *testing.T, source *recovery.TopicSource, from topic.Offset) (bodies []string, _ error) {
	first := max(from, source.Partitions[0].Low)

	err := source.Read(t.Context(), []topic.Offset{from}, func(_ uint32, b *batch.Batch) error {
		if want := first + topic.Offset(len(bodies)); b.BaseOffset != want {
			t.Fatalf("a batch begins at offset %d, want %d", b.BaseOffset, want)
		}

		bodies = append(bodies, slices.Repeat([]string{"-"}, int(b.Count))...)
		return b.Each(func(at topic.Offset, r *batch.Record, _ []byte) bool {
			bodies[at-first] = string(r.Body)
			return true
		})
	})
	return bodies, err
}

// wantTopic reads a topic from each of its offsets.
func wantTopic(t *testing.T, source *recovery.TopicSource, want ...string) {
	t.Helper()

	for skip := range len(want) + 1 {
		got, err := readTopic(t, source, source.Partitions[0].Low+topic.Offset(skip))
		if err != nil || !slices.Equal(got, want[skip:]) {
			t.Fatalf("after %d offsets: got %.30q, %v; want %.30q", skip, got, err, want[skip:])
		}
	}
}

func findRemovals(t *testing.T, r archive.Reader, name topic.Name) (*recovery.TopicArchive, []recovery.Removal) {
	catalog := must(r.Catalogs(t.Context(), ""))[0]
	a := must(recovery.OpenTopicArchive(t.Context(), catalog, name, nil))

	history, err := a.History(t.Context(), 0)
	err = cmp.Or(err, history.Unread.Err())
	removals := history.Removals
	check(t, err)
	return a, removals
}

func beforeRemoval(t *testing.T, r archive.Reader, name topic.Name) *recovery.TopicSource {
	a, removals := findRemovals(t, r, name)
	return must(a.BeforeRemoval(t.Context(), removals[0]))
}

// putForTest adds an object to the archive until the test ends.
func (h *archivedHistory) putForTest(t *testing.T, object *archive.Envelope) {
	h.put(t, object)
	t.Cleanup(func() { check(t, os.Remove(filepath.Join(h.dir, object.Name))) })
}

// appendEntry continues the log with one entry until the test ends.
func (h *archivedHistory) appendEntry(t *testing.T, w archive.Writer, commands ...[]byte) {
	last := h.at(t, 0).Catalog.Newest
	entry := archive.Entry{Index: last + 1, Data: state.AppendEntryHeader(nil, h.base.TimeMs)}
	for _, command := range commands {
		entry.Data = state.AppendCommand(entry.Data, command)
	}

	_, object, err := w.Log([]archive.Entry{entry}, h.base.TimeMs, h.chains[last])
	h.putForTest(t, must(object, err))
}

func TestTopicIsReadFromTheArchive(t *testing.T) {
	suite.Need(t, suite.Full)
	h := newHistory(t)
	removePayments := state.Encode(&state.DeleteTopic{Name: "payments", By: "operator"})

	var orders []string // Segment i has record i, and the log has the last three.
	for _, body := range h.records {
		orders = append(orders, string(body))
	}

	t.Run("from segments and log, and at an earlier entry", func(t *testing.T) {
		a, removals := findRemovals(t, h.reader, "orders")
		wantTopic(t, must(a.BeforeRemoval(t.Context(), removals[0])), orders...)
		wantTopic(t, must(a.At(t.Context(), h.index)), orders[:5]...)

		_, err := a.At(t.Context(), removals[0].Index)
		if !errors.Is(err, recovery.ErrNoTopic) {
			t.Errorf("after the removal: got %v, want ErrNoTopic", err)
		}
	})

	t.Run("up to the removing command, and past an open transaction", func(t *testing.T) {
		payments, _ := beforeRemoval(t, h.reader, "orders").View.Topic("payments")
		publish := state.AppendPublish(nil, &producerstate.Publish{Producer: [16]byte{1}, Principal: "shop",
			Batches: []producerstate.PublishBatch{{Partition: payments.Partitions[0], Info: batch.Info{Count: 1},
				Records: batch.AppendRecord(nil, &batch.Record{Body: []byte("late")})}}})
		refused := state.Encode(&state.DeleteTopic{Name: "payments", Incarnation: payments.Incarnation + 1})
		create := state.Encode(&state.CreateTopic{Name: "payments", By: "shop"})
		h.appendEntry(t, h.writer, refused, publish, removePayments, removePayments, create, removePayments)

		a, list := findRemovals(t, h.reader, "payments")
		if len(list) != 2 || list[0].Records != 4 || list[0].By != "operator" || !list[0].Written || list[1].Written {
			t.Fatalf("got %+v, want a removal of 4 offsets and one of an empty topic", list)
		}

		source := must(a.BeforeRemoval(t.Context(), list[0]))
		wantTopic(t, source, "-", "-", "-", "late")
		if source.OpenTransactions != 1 {
			t.Errorf("%d open transactions, want 1", source.OpenTransactions)
		}
	})

	t.Run("a removal that cannot be read is listed with the reason", func(t *testing.T) {
		forger := h.writer
		forger.Node = "n2"
		forger.Signer = h.stolen
		h.appendEntry(t, forger, removePayments)

		_, list := findRemovals(t, h.reader, "payments")
		if len(list) != 1 || !errors.Is(list[0].Err, archive.ErrRevoked) {
			t.Errorf("from a revoked node: got %+v, want ErrRevoked", list)
		}

		withGap := h.reader
		withGap.Ignore = h.logs[1:2]
		_, list = findRemovals(t, withGap, "orders")
		if len(list) != 1 || !errors.Is(list[0].Err, archive.ErrNotRestorable) {
			t.Errorf("behind a gap: got %+v, want ErrNotRestorable", list)
		}
	})

	t.Run("a lost segment is an error, unless it has no wanted record", func(t *testing.T) {
		for i, segment := range h.base.Segments {
			broken, ignoring := h.reader, h.reader
			broken.Bucket = damaged{h.reader.Bucket, segment.Name}
			ignoring.Ignore = []string{segment.Name}

			for _, reader := range []archive.Reader{broken, ignoring} {
				source := beforeRemoval(t, reader, "orders")
				got, err := readTopic(t, source, 0)
				if len(got) != i || !recovery.IsDamage(err) || !strings.Contains(err.Error(), segment.Name) {
					t.Errorf("without segment %d: got %q, %v; want damage that names it", i, got, err)
				}

				got, err = readTopic(t, source, topic.Offset(i+1))
				if err != nil || !slices.Equal(got, orders[i+1:]) {
					t.Errorf("after segment %d: got %q, %v; want %q", i, got, err, orders[i+1:])
				}
			}
		}
	})

	t.Run("no record is passed on before the hash of its segment is verified", func(t *testing.T) {
		base := h.base
		base.From++
		base.Fingerprint = archive.FingerprintOf(base.From, h.chains[base.From])
		base.Segments = slices.Clone(base.Segments)
		base.Segments[1].Sum[0]++
		h.putForTest(t, must(h.writer.Base(base, bytes.NewReader(h.checkpoint))))

		got, err := readTopic(t, beforeRemoval(t, h.reader, "orders"), 0)
		if len(got) != 1 || !recovery.IsDamage(err) {
			t.Errorf("got %q, %v; want one record and damage", got, err)
		}
	})

	t.Run("a broken connection is no damage", func(t *testing.T) {
		reader := h.reader
		reader.Bucket = breaksOff{h.reader.Bucket, h.base.Segments[1].Name}

		_, err := readTopic(t, beforeRemoval(t, reader, "orders"), 0)
		if !errors.Is(err, io.ErrUnexpectedEOF) || recovery.IsDamage(err) {
			t.Errorf("got %v, want the error of the connection", err)
		}
	})

	t.Run("the scratch folder never shows a file", func(t *testing.T) {
		source := beforeRemoval(t, h.reader, "orders")
		source.Scratch = t.TempDir()
		check(t, source.Read(t.Context(), nil, func(uint32, *batch.Batch) error {
			if files := must(os.ReadDir(source.Scratch)); len(files) > 0 {
				return fmt.Errorf("a kill would leave %v", files)
			}
			return nil
		}))

		source.Scratch = filepath.Join(source.Scratch, "missing")
		_, err := readTopic(t, source, 0)
		if !errors.Is(err, recovery.ErrScratch) {
			t.Errorf("got %v, want ErrScratch", err)
		}
	})
}

// breaksOff is a bucket in which every download of one object fails at its end, as an HTTP body does.
type breaksOff struct {
	bucket.Bucket
	name string
}

func (b breaksOff) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	body, err := b.Bucket.Get(ctx, name, offset, length)
	if err != nil || name != b.name {
		return body, err
	}
	defer body.Close()

	content, err := io.ReadAll(body)
	return io.NopCloser(io.MultiReader(bytes.NewReader(content), iotest.ErrReader(io.ErrUnexpectedEOF))), err
}

// settle lets the node finish its merges and uploads.
func (s *tieredSite) settle() {
	time.Sleep(10 * time.Second)
	synctest.Wait()
}

// snapshot returns a new snapshot of the node.
func (s *tieredSite) snapshot() []byte {
	export := must(s.node.Replica.Snapshot(s.t.Context(), "test"))
	defer export.Close()

	return must(io.ReadAll(export))
}

func (s *tieredSite) propose(command []byte) {
	result, _, err := s.node.Replica.ProposeAndWait(s.t.Context(), command)
	if err != nil || !result.Status.Done() {
		s.t.Fatalf("the command has failed: %s %v", result.Text, err)
	}
}

// removeRecords commits a merge of a segment without the records at some offsets.
func (s *tieredSite) removeRecords(segment uint64, id topic.PartitionID, offsets ...topic.Offset) {
	var runs batch.RunBuilder
	for _, at := range offsets {
		runs.Add(at, at+1)
	}

	list := plan.Removals{{Partition: id, End: slices.Max(offsets) + 1, Offsets: runs.Runs()}}
	merge := must(s.node.Log.PlanRemoval(segment, list, false))
	s.propose(state.Encode((*segmentstate.Merge)(merge)))
}

func TestRecordsThatMergesRemovedDoNotReturn(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := newTieredSite(t)
		s.settle()
		must(s.client.Topics().Create(t.Context(), "prices", client.TopicSpec{Partitions: 1}))

		p := kafkatest.Transactional{Client: kafkatest.Dial(t, s.node, "payments"), ID: "tx"}
		codes := []int16{p.Init(), p.Produce("prices", "a", "b", "c", "d"), p.End(true),
			p.Produce("prices", "aborted"), p.End(false)}
		if slices.Max(codes) != 0 {
			t.Fatalf("transactions: %v", codes)
		}

		view := s.node.Replica.View()
		prices, _ := view.Topic("prices")
		id := prices.Partitions[0]
		s.snapshot()
		s.settle()
		s.removeRecords(view.Segment(), id, 0, 3)
		s.settle()

		// The state forgets the aborted record while the segment still has it.
		resume := s.node.Log.PauseCompaction()
		s.removeRecords(view.Segment(), id, 1, 5)
		s.propose(state.Encode(&state.MarkClean{Aborted: true, Below: []topic.Position{{Partition: id, Offset: 7}}}))
		file := s.snapshot()
		resume()
		if !bytes.Contains(file, []byte("aborted")) {
			t.Fatal("the merge was carried out before the snapshot")
		}

		want := []string{"-", "-", "c", "-", "-", "-", "-"}
		open := func() (io.Reader, error) { return bytes.NewReader(file), nil }
		wantTopic(t, must(recovery.OpenTopicSnapshot(t.Context(), open, "prices", nil)), want...)

		// Every base gives the same result, wherever it has the records and the merges.
		check(t, s.client.Topics().Delete(t.Context(), "prices"))
		s.settle()
		bases := must(filepath.Glob(s.dir + "/*/base/*"))
		if len(bases) < 2 {
			t.Fatalf("got the bases %q, want one before the records and one after", bases)
		}

		for _, base := range slices.Backward(bases) {
			wantTopic(t, beforeRemoval(t, s.reader, "prices"), want...)
			check(t, os.Remove(base))
		}
	})
}

func TestRemovedTopicIsReadFromTheTier(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := newTieredSite(t)
		s.offload("orders", 3)
		second := s.offload("orders", 1)
		must(s.client.Topics().Alter(t.Context(), "orders", client.TopicSpec{MaxRecords: 4, LocalAge: time.Hour}))
		s.publish("orders", 1)
		s.settle()

		var want []string
		all := client.SubscribeOptions{Topics: []string{"orders"}, From: client.Earliest(), StopAtEnd: true}
		check(t, s.client.SubscribeFunc(t.Context(), all, func(m *client.Message) error {
			want = append(want, string(m.Body))
			return nil
		}))

		file := s.snapshot()
		check(t, s.client.Topics().Delete(t.Context(), "orders"))
		s.settle()

		// Each download breaks off after one block.
		s.reader.Bucket = &watchedBucket{Bucket: s.reader.Bucket, limit: 300 << 10}
		archived := beforeRemoval(t, s.reader, "orders")
		wantTopic(t, archived, want...)

		open := func() (io.Reader, error) { return bytes.NewReader(file), nil }
		_, err := recovery.OpenTopicSnapshot(t.Context(), open, "orders", nil)
		if !errors.Is(err, recovery.ErrNeedsBucket) {
			t.Errorf("without a bucket: got %v, want ErrNeedsBucket", err)
		}

		saved := must(recovery.OpenTopicSnapshot(t.Context(), open, "orders", s.reader.Bucket))
		wantTopic(t, saved, want...)

		file = s.snapshot()
		_, err = readTopic(t, saved, 0)
		if !recovery.IsDamage(err) || !strings.Contains(err.Error(), "changed") {
			t.Errorf("got %v, want an error about the changed file", err)
		}

		check(t, os.Remove(second))
		_, err = readTopic(t, archived, 0)
		if !recovery.IsDamage(err) || !strings.Contains(err.Error(), filepath.Base(second)) {
			t.Errorf("got %v, want damage that names %s", err, second)
		}
	})
}
