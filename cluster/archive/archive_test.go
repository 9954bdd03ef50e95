package archive_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"

	"github.com/google/go-cmp/cmp"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/timeline"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol/snapshot"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/storage/plan"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// site is a bucket with a writer and a reader.
type site struct {
	*testing.T
	dir    string
	pki    *identitytest.PKI
	writer archive.Writer
	reader archive.Reader
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newKey(t *testing.T) (archive.Keys, string) {
	text, public, err := archive.GenerateKey()
	name := filepath.Join(t.TempDir(), "key")
	if err = errors.Join(err, os.WriteFile(name, text, 0o600)); err != nil {
		t.Fatal(err)
	}
	return must(archive.ReadKeys(name)), public
}

func newSite(t *testing.T) *site {
	s := &site{T: t, dir: t.TempDir(), pki: identitytest.New(t)}
	keys, public := newKey(t)
	source := s.pki.Source("n1")
	s.writer = archive.Writer{Cluster: "A", Node: "n1", Signer: source.Signer(),
		Recipients: must(archive.ParseRecipients([]string{public}))}
	s.reader = archive.Reader{Bucket: must(bucket.Open("file://" + s.dir)), Keys: keys, Trust: source.SignerTrust()}
	return s
}

// put stores an object, or replaces it.
func (s *site) put(name string, content io.Reader) {
	path := filepath.Join(s.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700),
		os.WriteFile(path, must(io.ReadAll(content)), 0o600)); err != nil {
		s.Fatal(err)
	}
}

// sealLog makes a log object. Entry i has the time 10*i ms, and entry 15 deletes a topic.
func sealLog(w archive.Writer, first, last uint64) *archive.Envelope {
	return sealFork(w, first, last, math.MaxUint64)
}

// sealFork is sealLog for a copy of the writer, whose entry at fork is another.
func sealFork(w archive.Writer, first, last, fork uint64) *archive.Envelope {
	var entries []archive.Entry
	var before timeline.Chain
	for i := uint64(1); i <= last; i++ {
		e := archive.Entry{Index: i, Term: 1, Data: state.AppendEntryHeader(nil, int64(10*i))}
		if i == 15 || i == fork {
			e.Data = state.AppendCommand(e.Data, state.Encode(&state.DeleteTopic{Name: "secret.orders", By: "ops"}))
		}
		if i < first {
			before = e.Extend(before)
		} else {
			entries = append(entries, e)
		}
	}

	_, sealed, err := w.Log(entries, int64(10*last), before)
	return must(sealed, err)
}

func (s *site) putLogs(ranges ...[2]uint64) {
	for _, r := range ranges {
		sealed := sealLog(s.writer, r[0], r[1])
		s.put(sealed.Name, sealed)
	}
}

// putBase stores a base of which only the head can be read.
func (s *site) putBase(index, from uint64, segments ...archive.Segment) {
	l, _ := archive.ParseLog(sealLog(s.writer, from, from).Name)
	sealed := must(s.writer.Base(archive.Base{Index: index, From: from, TimeMs: int64(10 * from), Fingerprint: l.After,
		Segments: append(segments, archive.Segment{Name: "A/segment/0"})}, strings.NewReader("")))
	s.put(sealed.Name, sealed)
}

func (s *site) catalog() *archive.Catalog { return must(s.reader.Catalogs(s.Context(), "A"))[0] }

// indexes reads all entries after one.
func (s *site) indexes(after uint64) (list []uint64, err error) {
	for e, err := range s.catalog().Entries(s.Context(), after, math.MaxUint64) {
		if err != nil {
			return list, err
		}
		list = append(list, e.Index)
	}
	return list, nil
}

func (s *site) decrypt(object []byte) ([]byte, error) { return s.decryptFrom(bytes.NewReader(object)) }

func (s *site) decryptFrom(object io.Reader) ([]byte, error) {
	o, err := archive.OpenSnapshot(object, &s.reader.Trust)
	if err != nil {
		return nil, err
	}
	plain, err := o.Decrypt(s.reader.Keys)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(plain)
}

func TestContentOfAnySizeComesBack(t *testing.T) {
	s := newSite(t)
	for _, size := range []int{0, 1, 64<<10 - 1, 64 << 10, 64<<10 + 1, 128 << 10, 1 << 20} {
		want := bytes.Repeat([]byte("a secret"), size/8+1)[:size]
		object := must(io.ReadAll(must(s.writer.Snapshot(1, iotest.DataErrReader(bytes.NewReader(want))))))
		if got, err := s.decrypt(object); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%d bytes: got %d, %v", size, len(got), err)
		}
		if bytes.Contains(object, []byte("secret")) {
			t.Errorf("%d bytes: the content can be read", size)
		}
	}
}

func TestEveryChangeOfAnObjectIsFound(t *testing.T) {
	suite.Need(t, suite.Check)
	s := newSite(t)
	object := must(io.ReadAll(must(s.writer.Snapshot(1, strings.NewReader("some records")))))
	check := func(what string, at int, changed []byte) {
		_, err := s.decrypt(changed)
		if !errors.Is(err, archive.ErrCorrupt) && !errors.Is(err, archive.ErrUntrusted) &&
			(at != 7 || !errors.Is(err, format.ErrNewer)) {
			t.Fatalf("%s at %d of %d: %v", what, at, len(object), err)
		}
	}
	for i := range object {
		flipped := bytes.Clone(object)
		flipped[i] ^= 2
		check("a flipped bit", i, flipped)
		check("a cut", i, object[:i])
	}
	check("one more byte", 0, append(object, 0))

	long := must(io.ReadAll(must(s.writer.Snapshot(1, bytes.NewReader(make([]byte, 2*64<<10+12))))))
	check("a cut between two blocks", 0, slices.Concat(long[:len(long)-200-64<<10], long[len(long)-200:]))
}

func TestAFailedSourceLeavesNoValidObject(t *testing.T) {
	s := newSite(t)
	for _, failure := range []error{io.ErrClosedPipe, fmt.Errorf("a file is cut short: %w", io.EOF)} {
		source := io.MultiReader(bytes.NewReader(make([]byte, 200<<10)), iotest.ErrReader(failure))
		object, err := io.ReadAll(must(s.writer.Snapshot(1, source)))
		if _, invalid := s.decrypt(object); !errors.Is(err, failure) || !errors.Is(invalid, archive.ErrCorrupt) {
			t.Errorf("a source with the error %q: writing: %v; reading: %v", failure, err, invalid)
		}
	}
}

// TestABrokenDownloadIsNoDamage: HTTP clients wrap io.EOF when a connection breaks.
func TestABrokenDownloadIsNoDamage(t *testing.T) {
	s := newSite(t)
	object := must(io.ReadAll(must(s.writer.Snapshot(1, bytes.NewReader(make([]byte, 200<<10))))))
	broken := fmt.Errorf("the connection broke: %w", io.EOF)

	for _, arrived := range []int{20, len(object) / 2, len(object) - 1} {
		_, err := s.decryptFrom(io.MultiReader(bytes.NewReader(object[:arrived]), iotest.ErrReader(broken)))
		if !errors.Is(err, broken) || errors.Is(err, archive.ErrCorrupt) {
			t.Errorf("after %d of %d bytes: got %v, want only the error of the connection", arrived, len(object), err)
		}
	}
}

// Each forger can write to the bucket, and knows the public key.
func TestForgedObjectsAreRefused(t *testing.T) {
	s := newSite(t)
	name := sealLog(s.writer, 1, 5).Name
	with := func(change func(*archive.Writer)) io.Reader {
		w := s.writer
		change(&w)
		return sealLog(w, 1, 5)
	}

	_, otherKey := newKey(t)
	for what, c := range map[string]struct {
		object io.Reader
		want   error
	}{
		"the original": {sealLog(s.writer, 1, 5), nil},
		"another CA": {with(func(w *archive.Writer) { w.Signer = identitytest.New(t).Source("n1").Signer() }),
			archive.ErrUntrusted},
		"as another node": {with(func(w *archive.Writer) { w.Node = "n2" }), archive.ErrUntrusted},
		"another cluster": {with(func(w *archive.Writer) { w.Cluster = "B" }), archive.ErrCorrupt},
		"other entries":   {sealLog(s.writer, 6, 10), archive.ErrCorrupt},
		"another key": {with(func(w *archive.Writer) { w.Recipients = must(archive.ParseRecipients([]string{otherKey})) }),
			archive.ErrWrongKey},
	} {
		s.put(name, c.object)
		if got, err := s.indexes(0); !errors.Is(err, c.want) || err != nil && (got != nil ||
			!strings.Contains(err.Error(), name)) {
			t.Errorf("%s: entries %v, %v; want %v", what, got, err, c.want)
		}
	}
}

func TestASignerIsRevokedWithItsIdentityOrItsRoot(t *testing.T) {
	s := newSite(t)
	s.putLogs([2]uint64{1, 5})
	root := fmt.Sprintf("%x", identity.SPKIHash(s.reader.Trust.Roots[0]))
	for _, r := range [][2]string{{"spiffe://" + identitytest.TrustDomain + "/broker/n1", ""}, {"", root}} {
		s.reader.Trust.Revoked = identity.Revocations{}
		s.reader.Trust.Revoked.Add(r[0], r[1], "", "")
		if _, err := s.indexes(0); !errors.Is(err, archive.ErrRevoked) {
			t.Errorf("%s: %v", r, err)
		}
	}
}

// A restore seals a segment when the next one begins, and keeps it for another attempt. Nothing is verified until then.
func TestAForgedSegmentCannotEndItself(t *testing.T) {
	s := newSite(t)
	stream := func(kinds ...snapshot.Kind) io.Reader {
		var w snapshot.Writer
		b := w.Begin(nil, &snapshot.Head{Cluster: "A", Node: "n1", Index: 5, Term: 1,
			Segments: []snapshot.Segment{{First: 1, Last: 1, From: 1, Index: 3}, {First: 2, Last: 2, From: 4, Index: 5}}})
		for _, k := range kinds {
			b = w.Chunk(b, k)
		}
		return bytes.NewReader(w.End(b))
	}

	b := archive.Base{Index: 5, From: 5, Segments: []archive.Segment{{Name: "A/segment/1"}, {Name: "A/segment/2"}}}
	s.put(b.Name("A"), must(s.writer.Base(b, stream(snapshot.KindSegment, snapshot.KindState))))
	for _, end := range []snapshot.Kind{snapshot.KindSegment, snapshot.KindState} {
		s.put("A/segment/1", must(s.writer.Seal("A/segment/1", stream(snapshot.KindSegment, end))))
		chunks := must(s.catalog().Open(t.Context(), b))
		must(chunks.Next())
		if c, err := chunks.Next(); !errors.Is(err, archive.ErrCorrupt) {
			t.Errorf("a chunk of kind %d, %v", c.Kind, err)
		}
		chunks.Close()
	}
}

func TestPeriodsAndGaps(t *testing.T) {
	type pairs = [][2]uint64
	for what, c := range map[string]struct {
		bases, logs, want pairs  // a base is Index and From
		latest            uint64 // 0 = it is refused
	}{
		"a base alone":            {pairs{{5, 5}}, nil, pairs{{5, 5}}, 5},
		"a log alone":             {nil, pairs{{1, 9}}, nil, 0},
		"overlaps of two leaders": {pairs{{5, 7}}, pairs{{1, 9}, {3, 4}, {8, 12}, {13, 13}}, pairs{{7, 13}}, 13},
		"the log before a base":   {pairs{{5, 5}}, pairs{{1, 2}, {6, 9}}, pairs{{5, 9}}, 9},
		"a gap at the end":        {pairs{{5, 5}}, pairs{{6, 9}, {11, 12}}, pairs{{5, 9}}, 0},
		"a gap after the base":    {pairs{{5, 5}}, pairs{{7, 9}}, pairs{{5, 5}}, 0},
		"a base ends a gap":       {pairs{{5, 5}, {12, 13}}, pairs{{6, 9}, {11, 14}}, pairs{{5, 9}, {13, 14}}, 14},
		"a base lacks its log":    {pairs{{5, 5}, {8, 11}}, pairs{{6, 9}}, pairs{{5, 9}}, 9},
	} {
		s := newSite(t)
		s.putLogs(c.logs...)
		for _, b := range c.bases {
			s.putBase(b[0], b[1])
		}

		catalog := s.catalog()
		var got pairs
		for _, p := range catalog.Periods {
			got = append(got, [2]uint64{p.First, p.Last})
		}

		latest, err := catalog.Latest()
		if !slices.Equal(got, c.want) || latest != c.latest || errors.Is(err, archive.ErrNotRestorable) != (latest == 0) {
			t.Errorf("%s: periods %v, latest %d, %v; want %v, %d", what, got, latest, err, c.want, c.latest)
		}

		for i := range uint64(16) {
			_, err := catalog.BaseFor(i)
			if in := slices.ContainsFunc(c.want, func(p [2]uint64) bool { return p[0] <= i && i <= p[1] }); in != (err == nil) {
				t.Errorf("%s: entry %d: %v", what, i, err)
			}
		}
	}
}

func TestTwoHistoriesNeedAChoice(t *testing.T) {
	type pairs = [][2]uint64
	for what, c := range map[string]struct {
		logs, forked pairs    // the copy has another entry 7
		ends         []uint64 // of the periods that can be chosen; none = there is one history
	}{
		"a deposed leader":          {pairs{{1, 4}, {5, 9}, {5, 7}, {8, 12}}, pairs{{5, 6}}, nil},
		"a gap":                     {pairs{{1, 4}, {9, 12}}, nil, nil},
		"the copy goes on":          {pairs{{1, 4}, {5, 8}}, pairs{{5, 6}, {7, 9}, {10, 12}}, []uint64{12, 8}},
		"the copy ends":             {pairs{{1, 4}, {5, 8}, {9, 12}}, pairs{{5, 10}}, []uint64{12, 10}},
		"both have the same ranges": {pairs{{1, 4}, {5, 8}}, pairs{{5, 8}}, []uint64{8, 8}},
		"both change leaders":       {pairs{{1, 4}, {5, 9}, {5, 8}, {9, 12}}, pairs{{5, 10}, {5, 11}}, []uint64{12, 11}},
		"the copy has a gap":        {pairs{{1, 4}, {5, 8}}, pairs{{5, 9}, {12, 13}}, []uint64{4, 9, 8}},
	} {
		s := newSite(t)
		s.putBase(4, 4)
		s.putLogs(c.logs...)
		for _, r := range c.forked {
			sealed := sealFork(s.writer, r[0], r[1], 7)
			s.put(sealed.Name, sealed)
		}

		s.put(archive.Log{First: 5, Last: 6}.Name("A"), strings.NewReader("anybody can make a name"))
		_, err := s.catalog().Choose(t.Context(), "")
		choices := regexp.MustCompile(`--history (\w+)`).FindAllStringSubmatch(fmt.Sprint(err), -1)
		if errors.Is(err, archive.ErrHistories) != (c.ends != nil) || len(choices) != len(c.ends) {
			t.Fatalf("%s: got %v, want %d choices", what, err, len(c.ends))
		}

		s.reader.Ignore = []string{archive.Log{First: 5, Last: 6}.Name("A")}
		for i, choice := range choices {
			chosen := must(must(s.catalog().Choose(t.Context(), choice[1])).Choose(t.Context(), ""))
			if c.ends[i] == 4 { // its base is missing
				if _, err := chosen.Latest(); !errors.Is(err, archive.ErrNotRestorable) {
					t.Errorf("%s: choice %d: %v", what, i, err)
				}
				continue
			}

			var chain timeline.Chain
			for e, err := range chosen.Entries(t.Context(), 0, math.MaxUint64) {
				if chain = must(e, err).Extend(chain); chain != e.Chain {
					t.Errorf("%s: choice %d is spliced at entry %d", what, i, e.Index)
				}
			}

			if latest, err := chosen.Latest(); latest != c.ends[i] {
				t.Errorf("%s: choice %d ends at %d, %v; want %d", what, i, latest, err, c.ends[i])
			}
		}
	}
}

// watched counts the downloads of a bucket, and can break each after some bytes.
type watched struct {
	bucket.Bucket
	gets  atomic.Int64
	bytes int64 // 0 = all
}

func (w *watched) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	w.gets.Add(1)
	r, err := w.Bucket.Get(ctx, name, offset, length)
	if err != nil || w.bytes == 0 {
		return r, err
	}
	defer r.Close()

	b, err := io.ReadAll(r)
	if err != nil {
		return nil, err // a read ahead was cancelled
	}
	if int64(len(b)) < w.bytes {
		return io.NopCloser(bytes.NewReader(b)), nil
	}
	return io.NopCloser(io.MultiReader(bytes.NewReader(b[:max(w.bytes, 0)]), iotest.ErrReader(io.ErrUnexpectedEOF))), nil
}

func TestEntriesComeOnceDespiteOverlapsAndBrokenDownloads(t *testing.T) {
	s := newSite(t)
	s.putLogs([2]uint64{1, 4}, [2]uint64{2, 3}, [2]uint64{3, 6})
	for i := range uint64(12) {
		s.putLogs([2]uint64{7 + i, 7 + i})
	}

	w := &watched{Bucket: s.reader.Bucket, bytes: 300}
	s.reader.Bucket = bucket.Retrying(w, 0, nil)
	if got, err := s.indexes(1); err != nil || len(got) != 17 || got[0] != 2 || !slices.IsSorted(got) {
		t.Errorf("entries %v, %v; want 2 to 18", got, err)
	}

	w.bytes = -1
	if _, err := s.indexes(1); err == nil || errors.Is(err, archive.ErrCorrupt) {
		t.Errorf("downloads that bring nothing: %v", err)
	}
}

func TestTimesAndChangesReadFewObjects(t *testing.T) {
	s := newSite(t)
	s.putBase(2, 3)
	s.putLogs([2]uint64{1, 9}, [2]uint64{10, 19}, [2]uint64{20, 29}, [2]uint64{40, 49})
	w := &watched{Bucket: s.reader.Bucket}
	s.reader.Bucket = w
	c := s.catalog()
	changes, err := c.Changes(t.Context(), c.Periods[0], 0)
	want := state.DescribedChange{Action: "delete a topic", Target: "secret.orders", By: "ops"}
	if err != nil || len(changes) != 1 || changes[0].Index != 15 || changes[0].DescribedChange != want ||
		w.gets.Load() != 1 {
		t.Errorf("changes %v, %v, from %d objects", changes, err, w.gets.Load())
	}

	for ms, want := range map[int64]uint64{29: 0, 30: 3, 39: 3, 90: 9, 99: 9, 100: 10, 290: 29, 291: 0, 450: 0} {
		if got, err := c.At(t.Context(), ms); got != want || errors.Is(err, archive.ErrNotRestorable) != (want == 0) {
			t.Errorf("at %d ms: entry %d, %v; want %d", ms, got, err, want)
		}
	}
}

func TestClustersUnderOnePrefixStayApart(t *testing.T) {
	s := newSite(t)
	for i, cluster := range []string{"A", "AB", "B"} {
		s.writer.Cluster = cluster
		s.putLogs([2]uint64{1, uint64(1 + i)})
	}

	s.put("A.txt", strings.NewReader("not ours"))
	s.put("AA/log/today", strings.NewReader("not ours"))
	got := map[string]uint64{}
	for _, c := range must(s.reader.Catalogs(t.Context(), "")) {
		got[c.Cluster] = c.Newest
	}

	if diff := cmp.Diff(map[string]uint64{"A": 1, "AB": 2, "B": 3}, got); diff != "" {
		t.Error(diff)
	}
}

func TestNodesReadBasesWithoutAKey(t *testing.T) {
	s := newSite(t)
	id := plan.ID{First: 3, Last: 6, Generation: 2}
	segment := must(s.writer.Segment(id, 77, strings.NewReader("records")))
	s.put(segment.Name, segment)
	if got, at, ok := archive.ParseSegment(segment.Name); got != id || at != 77 || !ok {
		t.Errorf("%s is segment %v at %d: %v", segment.Name, got, at, ok)
	}

	want := archive.Base{Index: 5, From: 7, TimeMs: 70, GapFromMs: 1, GapToMs: 2,
		Segments: []archive.Segment{{ID: id, Name: segment.Name, Sum: segment.Sum()}}}
	base := must(s.writer.Base(want, strings.NewReader("state")))
	if diff := cmp.Diff(want, must(archive.ReadBase(base.Name, base, s.reader.Trust))); diff != "" {
		t.Error(diff)
	}

	s.putBase(5, 7, want.Segments...)
	if _, err := s.catalog().CheckBases(t.Context()); !errors.Is(err, bucket.ErrNotFound) {
		t.Errorf("a base lacks a segment: %v", err)
	}

	s.put("A/segment/0", strings.NewReader(""))
	if _, err := s.catalog().CheckBases(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestWhatCannotBeReadIsNotWritten(t *testing.T) {
	s := newSite(t)
	many := make([]archive.Entry, archive.LogEntriesMax+1)
	for i := range many {
		many[i].Index = uint64(1 + i)
	}

	for what, entries := range map[string][]archive.Entry{"none": nil, "too many": many, "a gap": {many[0], many[2]}} {
		if _, _, err := s.writer.Log(entries, 1, 0); err == nil {
			t.Errorf("%s: no error", what)
		}
	}

	l, _, err := s.writer.Log(many[1:], 1, 0)
	if err != nil || l.Name("A") <= archive.LogsAfter("A", l.Last-1) {
		t.Errorf("%s is not listed after %s: %v", l.Name("A"), archive.LogsAfter("A", l.Last-1), err)
	}

	private, _, _ := archive.GenerateKey()
	secret := strings.Fields(string(private))[4]
	for _, keys := range [][]string{nil, {"age1"}, {secret}, {" " + secret}} {
		if _, err := archive.ParseRecipients(keys); err == nil || strings.Contains(err.Error(), secret[20:]) {
			t.Errorf("%d recipients: %v", len(keys), err)
		}
	}
}
