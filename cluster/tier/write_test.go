package tier_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"slices"
	"sort"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/tierstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/tier"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// objectMap is as much of a bucket as one writer needs.
type objectMap struct {
	bucket.Bucket
	objects map[string][]byte
	change  func([]byte) []byte // of each object that is put; may be nil
	gets    int
}

func (m *objectMap) Put(_ context.Context, name string, body io.Reader) error {
	b, err := io.ReadAll(body)
	if m.change != nil {
		b = m.change(b)
	}
	if err == nil {
		m.objects[name] = b
	}
	return err
}

func (m *objectMap) Get(_ context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	m.gets++
	b, ok := m.objects[name]
	if !ok && name != tier.MarkerName("") {
		return nil, bucket.ErrNotFound
	}
	return io.NopCloser(io.NewSectionReader(bytes.NewReader(b), offset, length)), nil
}

func (m *objectMap) List(_ context.Context, prefix, _ string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		for name, b := range m.objects {
			if strings.HasPrefix(name, prefix) && !yield(bucket.Object{Name: name, Size: int64(len(b))}, nil) {
				return
			}
		}
	}
}

const plainText = "in plain text"

// modelRecord is what a reader may get at an offset.
type modelRecord struct {
	body      []byte // nil = there is no record
	timeMs    int64
	expiresMs int64 // 0 = never
}

// writerModel is one partition, as its tier should have it.
type writerModel struct {
	*tier.Writer
	*rand.Rand
	t       *testing.T
	bucket  *objectMap
	p       topicstate.Partition
	records []modelRecord // by offset
	batches [][]byte
	ends    []topic.Offset       // of the batches
	links   int                  // that the state keeps
	written []tierstate.TierLink // all objects that were appended
}

func newWriterModel(t *testing.T, seed uint64) *writerModel {
	machine := state.New(apply.Limits{})
	entry := state.AppendCommand(state.AppendEntryHeader(nil, 1),
		state.Encode(&state.Init{ClusterID: strings.Repeat("C", 26), Version: format.Latest}))
	m := &writerModel{Rand: rand.New(rand.NewPCG(seed, 0)), t: t, bucket: &objectMap{objects: map[string][]byte{}},
		p: topicstate.Partition{ID: 7}, links: tierstate.TierLinksMax}
	m.check(machine.Apply(1, entry, new(apply.Effects)))
	m.Writer = &tier.Writer{View: machine.View(), NowMs: 1_800_000_000_000}
	m.forget()
	return m
}

func (m *writerModel) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// forget drops the cached tables, as a new leader does.
func (m *writerModel) forget() {
	m.Store = tier.NewStore(m.bucket, func() *state.View { return m.View }, 1<<20)
}

// publish adds a batch of a random kind, whose records have so many bytes.
func (m *writerModel) publish(size int) {
	m.NowMs += m.Int64N(3)
	meta := batch.Meta{Count: 1 + m.Uint32N(4), Publisher: plainText}
	kind, removed := m.IntN(6), batch.RunBuilder{Base: m.p.Next}
	var blob []byte
	for at := m.p.Next; at < m.p.Next+topic.Offset(meta.Count); at++ {
		r, want := batch.Record{Body: fmt.Appendf(nil, "%d %s", at, plainText)}, modelRecord{timeMs: m.NowMs}
		r.Body = append(r.Body, make([]byte, size)...)
		if kind <= 1 && m.IntN(2) == 0 {
			r.TTL = 9 * time.Millisecond
			meta.Flags = batch.HasTTL
			meta.MinTTLMs = 9
			want.expiresMs = m.NowMs + 9
		}

		if kind == 3 || kind == 4 && m.IntN(2) == 0 { // aborted, or compacted away
			removed.Add(at, at+1)
		} else {
			blob, want.body = batch.AppendRecord(blob, &r), r.Body
		}
		m.records = append(m.records, want)
	}

	meta.Removed = removed.Runs()
	if kind == 3 {
		meta = batch.VoidMeta(meta.Count)
	} else if packed, ok := modelCompressor.Append(nil, blob); ok && (kind == 1 || kind == 2) {
		blob = packed
	}

	meta.Partition = m.p.ID
	meta.BaseOffset = m.p.Next
	meta.TimeMs = m.NowMs
	m.p.Next = meta.End()
	m.batches, m.ends = append(m.batches, batch.Append(nil, &meta, blob)), append(m.ends, m.p.Next)
}

var modelCompressor batch.Compressor

func (m *writerModel) source(from topic.Offset, maxBytes int, dst []byte) ([]byte, error) {
	first := sort.Search(len(m.ends), func(i int) bool { return m.ends[i] > from })
	for i := first; i < len(m.ends) && (i == first || len(dst)+len(m.batches[i]) <= maxBytes); i++ {
		dst = append(dst, m.batches[i]...)
	}
	return dst, nil
}

// offload moves all but the last few batches, which the source has as well.
func (m *writerModel) offload(size int) {
	for range 1 + m.IntN(6) {
		m.publish(size)
	}
	end := m.p.Next
	for range m.IntN(3) {
		m.publish(size)
	}
	c, err := m.Append(m.t.Context(), &m.p, end, m.source)
	m.check(err)

	from := m.p.Local()
	m.commit(c)
	m.written = append(m.written, c.Objects...)
	if m.p.Tier.End < end || !slices.Contains(m.ends, m.p.Tier.End) {
		m.t.Fatalf("the tier ends at %d, want the end of a batch from %d on", m.p.Tier.End, end)
	}
	m.expire(from, m.p.Tier.End)
}

// commit applies a change as the state machine does.
func (m *writerModel) commit(c *tierstate.TierChange) {
	m.p.Tier = c.Changed(m.p.Tier).Trimmed(m.p.Low).Thinned(m.links)
}

// expire notes that records were written again.
func (m *writerModel) expire(from, end topic.Offset) {
	for at := from; at < end; at++ {
		if r := &m.records[at]; r.expiresMs > 0 && r.expiresMs <= m.NowMs {
			r.body = nil
		}
	}
}

func (m *writerModel) trim(low topic.Offset) {
	m.p.Low = low
	m.p.Tier = m.p.Tier.Trimmed(low)
}

// needed returns the objects that the links lead to.
func (m *writerModel) needed() map[string][]byte {
	needed := map[tierstate.TierObject]bool{}
	m.check(m.Store.Objects(m.t.Context(), &m.p, needed))

	objects := map[string][]byte{}
	for o := range needed {
		name := tier.Name(m.p.ID, o)
		objects[name] = m.bucket.objects[name]
	}

	return objects
}

// modelBlock is what a block has.
type modelBlock struct {
	base, next topic.Offset
	bytes      uint64
	lastMs     int64
}

// read compares all records, and returns their blocks. With erased, no deleted record may be left.
func (m *writerModel) read(erased bool) (blocks []modelBlock) {
	for at := m.p.Low; at < m.p.Tier.End; at = blocks[len(blocks)-1].next {
		rest, err := m.Store.Block(m.t.Context(), &m.p, at)
		m.check(err)
		got, block := map[topic.Offset][]byte{}, modelBlock{base: -1, bytes: uint64(len(rest))}
		for len(rest) > 0 {
			var b batch.Batch
			rest, err = batch.Parse(rest, &b)
			m.check(err)
			if block.base < 0 {
				block.base = b.BaseOffset
			} else if b.BaseOffset != block.next {
				m.t.Fatalf("a batch at %d follows one that ends at %d", b.BaseOffset, block.next)
			}

			block.next, block.lastMs = b.End(), b.TimeMs
			m.check(b.Each(func(at topic.Offset, r *batch.Record, _ []byte) bool { got[at] = r.Body; return true }))
		}

		if block.base > at || block.base < at && (erased || at > m.p.Low) {
			m.t.Fatalf("the block for offset %d begins at %d", at, block.base)
		}

		for ; at < block.next; at++ {
			want := m.records[at]
			if got[at] == nil && want.expiresMs > 0 && want.expiresMs <= m.NowMs { // Erase may have left it out
				continue
			}
			if !bytes.Equal(got[at], want.body) || want.body != nil &&
				(want.timeMs < m.p.Tier.FirstMs || want.timeMs > min(m.p.Tier.LastMs, m.p.Tier.MaxMs)) {
				m.t.Fatalf("record %d is %.30q, want %.30q from %d; tier %+v", at, got[at], want.body, want.timeMs, m.p.Tier)
			}
		}

		blocks = append(blocks, block)
	}
	return blocks
}

// search compares the searches by size and time with the blocks.
func (m *writerModel) search(blocks []modelBlock) {
	keep := m.Uint64N(2*m.p.Tier.Bytes + 1)
	want, wantBytes := m.p.Tier.End, uint64(0)
	timeMs := m.p.Tier.FirstMs + m.Int64N(m.NowMs-m.p.Tier.FirstMs+2)
	wantAt := m.p.Tier.End
	for _, b := range slices.Backward(blocks) {
		if wantBytes < keep {
			want, wantBytes = max(b.base, m.p.Low), wantBytes+b.bytes
		}
		if b.lastMs >= timeMs {
			wantAt = max(b.base, m.p.Low)
		}
	}

	if from, bytes, err := m.Store.Keep(m.t.Context(), &m.p, keep); err != nil || from != want || bytes != wantBytes {
		m.t.Fatalf("keeping %d bytes keeps %d from %d, want %d from %d: %v", keep, bytes, from, wantBytes, want, err)
	}
	if at, err := m.Store.FindTime(m.t.Context(), &m.p, timeMs); err != nil || at != wantAt {
		m.t.Fatalf("time %d is at %d, want %d: %v", timeMs, at, wantAt, err)
	}
}

func (m *writerModel) erase() (erased bool) {
	c, err := m.Erase(m.t.Context(), &m.p, func() {})
	m.check(err)
	if c != nil {
		if c.Changed(m.p.Tier).End != m.p.Tier.End || c.Before != m.p.Tier.End {
			m.t.Fatalf("erasing turns %+v into %+v", m.p.Tier, c)
		}
		m.commit(c)
	}
	return c != nil
}

// After each step the bucket loses all objects that no link leads to.
func TestTheWriterAgainstAModel(t *testing.T) {
	suite.Need(t, suite.Check)
	seed := suite.Seed(t)
	for round := range uint64(suite.Pick(3, 10, 300)) {
		m := newWriterModel(t, seed+round)
		m.Shrink(1 + m.IntN(2)*400_000)
		m.links = 4 + m.IntN(4)
		for range 60 {
			erased, exact := false, false
			switch step := m.IntN(10); {
			case step == 0:
				m.offload([]int{30_000, 70_000, 300_000}[m.IntN(3)])
			case step <= 6 || m.p.Tier == nil:
				m.offload(m.IntN(400))
			case step <= 8:
				m.trim(min(m.p.Low+topic.Offset(m.IntN(25)), m.p.Next))
			default:
				erased, exact = true, m.erase()
			}

			if m.p.Tier == nil {
				continue
			}

			m.bucket.objects = m.needed()
			m.forget()
			blocks, bytes := m.read(erased), uint64(0)
			for _, b := range blocks {
				bytes += b.bytes
			}

			m.search(blocks)
			if bytes > m.p.Tier.Bytes || (exact || m.p.Low == 0) && bytes != m.p.Tier.Bytes {
				t.Fatalf("the tier counts %d bytes, and has %d", m.p.Tier.Bytes, bytes)
			}
		}

		for name, object := range m.bucket.objects {
			if bytes.Contains(object, []byte(plainText)) {
				t.Fatalf("%s has plain text", name)
			}
		}
	}
}

func TestAnObjectThatComesBackChangedIsNotUsed(t *testing.T) {
	for what, change := range map[string]func([]byte) []byte{
		"shorter": func(b []byte) []byte { return b[:len(b)-1] },
		"longer":  func(b []byte) []byte { return append(b, 0) },
		"flipped": func(b []byte) []byte { b[len(b)/2] ^= 1; return b },
	} {
		m := newWriterModel(t, 1)
		m.publish(10)
		m.bucket.change = change
		if _, err := m.Append(t.Context(), &m.p, m.p.Next, m.source); !strings.Contains(fmt.Sprint(err), "other bytes") {
			t.Errorf("%s: got %v", what, err)
		}
	}
}

func TestRecordsBeforeLocalDamageAreUploadedOnce(t *testing.T) {
	m := newWriterModel(t, 1)
	m.Shrink(400_000)
	for range 40 {
		m.publish(30_000)
	}

	for _, broken := range [][]byte{nil, m.batches[39], []byte("garbage")} { // nothing, a gap, damage
		m.batches[38], m.p.Tier = broken, nil
		source := func(from topic.Offset, _ int, dst []byte) ([]byte, error) { return m.source(from, 0, dst) }
		c, err := m.Append(t.Context(), &m.p, m.p.Next, source)
		m.check(err)
		m.commit(c)
		if end := m.p.Tier.End; end > m.ends[37] || end < m.ends[25] {
			t.Fatalf("the tier ends at %d, and the damage is at %d", end, m.ends[37])
		}

		m.expire(0, m.p.Tier.End)
		m.read(true)
		objects := len(m.bucket.objects)
		if _, err := m.Append(t.Context(), &m.p, m.p.Next, source); err == nil || len(m.bucket.objects) > objects {
			t.Errorf("the next attempt stores %d objects: %v", len(m.bucket.objects)-objects, err)
		}
	}
}

// In the nightly suite the partition has as many objects as ten terabytes need.
func TestManyObjectsTakeFewRequestsAndSmallTables(t *testing.T) {
	suite.Need(t, suite.Check)
	objects := suite.Pick(1_000, 1_000, 37_000)

	for links, requestsMax := range map[int]int{tierstate.TierLinksMax: 6, tierstate.TierLinksMin: 16} {
		m := newWriterModel(t, 1)
		m.links = links
		for range objects {
			m.offload(0)
		}

		requests := 0
		for range 200 {
			m.forget()
			m.bucket.gets = 0
			_, err := m.Store.Block(t.Context(), &m.p, topic.Offset(m.Int64N(int64(m.p.Tier.End))))
			m.check(err)
			requests = max(requests, m.bucket.gets)
		}

		m.bucket.gets = 0
		found, table := len(m.needed()), m.written[objects-1].Table.Size
		t.Logf("%d objects, %d links: a table has %d bytes, a read takes up to %d requests, and a sweep %d",
			objects, links, table, requests, m.bucket.gets)
		if table > 16<<10 || requests > requestsMax || found != objects || m.bucket.gets > links+4*objects/links {
			t.Errorf("that is too much, or %d objects are too few", found)
		}
	}
}
