package cluster_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// goldenSize bounds the packed data folder.
const goldenSize = 200 << 10

// makeGolden writes one of everything twice: into sealed segments and a checkpoint, which the backup has, too, and then
// into the raft log alone.
func makeGolden(t *testing.T, to string) {
	dir := t.TempDir()
	g := startGolden(t, dir)
	save := func(name string, b []byte) {
		g.check(errors.Join(os.MkdirAll(to, 0o755), os.WriteFile(filepath.Join(to, name), b, 0o644)))
	}
	full := createTopic(t, g.store.Replica, "golden.full")
	g.fill("sealed")
	const segments = 12
	for i := range segments {
		do(t, g.store.Replica, publish(full, 1, uint64(i), smallBody(i)))
		g.check(g.store.Replica.Rotate(t.Context()))
	}
	time.Sleep(time.Minute) // for retention, merges and compaction
	g.check(g.store.Replica.Compact(t.Context()))
	g.checkFeatures()
	var backup bytes.Buffer
	must(g.c.SaveSnapshot(t.Context(), &backup, client.SnapshotOptions{}))
	save("backup.wsnap", backup.Bytes())
	save("backup.txt", g.describe())

	g.fill("recent")
	do(t, g.store.Replica, publish(full, 1, segments, smallBody(segments)))
	time.Sleep(time.Minute)
	save("data.txt", g.describe())
	synctest.Wait()
	packGolden(t, dir, filepath.Join(to, "data.tar.gz")) // as a kill leaves it: nothing is closed
}

func (g *goldenNode) check(err error) {
	g.t.Helper()
	if err != nil {
		g.t.Fatal(err)
	}
}

// fill uses every feature, under names that begin with prefix.
func (g *goldenNode) fill(prefix string) {
	ctx, topics := g.t.Context(), g.c.Topics()
	fields, trimmed, table := prefix+".fields", prefix+".trimmed", prefix+".table"
	for _, r := range []client.Record{
		{Key: []byte("k"), Body: []byte("everything"), TTL: 1000 * time.Hour, EventTime: time.UnixMilli(1_234_567_890_123),
			Headers: client.Headers{{Name: "b", Value: []byte("text")}, {Name: "a", Value: []byte{0, 0xff}}, {Name: "b"},
				{Name: "empty", Value: []byte{}}}},
		{Key: []byte("tombstone")},
		{Key: []byte{}, Body: []byte{}},
		{Key: bytes.Repeat([]byte("long"), 8<<10), Body: []byte{0xc1, 0}},
		{Body: bytes.Repeat([]byte("compressed "), 1_000)},
	} {
		must(g.c.Publish(ctx, fields, r))
	}

	must(topics.Create(ctx, trimmed, client.TopicSpec{MaxRecords: 2, MaxBytes: 1 << 30, MaxAge: 1000 * time.Hour}))
	must(topics.Create(ctx, table, client.TopicSpec{Compact: true, MinAge: time.Second, TombstoneAge: 48 * time.Hour}))
	for i := range 4 { // each is one command for three partitions
		must(g.c.PublishAtomic(ctx,
			client.AtomicRecord{Topic: trimmed, Record: client.Record{Body: smallBody(i)}},
			client.AtomicRecord{Topic: prefix + ".deleted", Record: client.Record{Body: smallBody(i)}},
			client.AtomicRecord{Topic: table, Record: client.Record{Key: []byte("same"), Body: smallBody(i)}},
			client.AtomicRecord{Topic: table, Record: client.Record{Key: fmt.Append(nil, i), Body: smallBody(i)}}))
	}
	must(g.c.Publish(ctx, table, client.Record{Key: []byte("1")}))
	must(topics.Alter(ctx, trimmed, client.TopicSpec{Partitions: 2}))
	g.check(topics.Delete(ctx, prefix+".deleted"))

	g.consume(prefix+".parks", client.GroupSpec{Topics: []string{fields}, MaxDeliver: 5, MaxInFlight: 100})
	g.consume(prefix+".copies", client.GroupSpec{Topics: []string{fields}, DeadLetter: prefix + ".dead"})
	_, err := g.c.Groups().Create(ctx, prefix+".paused", client.GroupSpec{Topics: []string{table},
		Order: client.OrderKey, Filters: []client.HeaderFilter{{Name: "a", Value: []byte{0, 0xff}}}}, client.Latest())
	g.check(err)
	must(g.c.Groups().Pause(ctx, prefix+".paused"))

	for _, delay := range []time.Duration{0, 1000 * time.Hour} {
		must(g.c.Schedule(ctx, prefix+".later", client.Record{Body: fmt.Append(nil, delay)}, client.Delay(delay)))
	}
	do(g.t, g.store.Replica, state.Encode(&state.Revoke{By: "golden",
		Entry: state.Revocation{Kind: state.RevokeIdentity, Value: "spiffe://td/client/" + prefix, Reason: "lost"}}))
	do(g.t, g.store.Replica, state.Encode(&state.RemoveMember{Node: prefix}))
	time.Sleep(2 * time.Second) // until the first scheduled record is published
}

// consume leaves a group with a dead record, one that waits for its redelivery, and acknowledged ones above it.
func (g *goldenNode) consume(name string, spec client.GroupSpec) {
	ctx := g.t.Context()
	spec.AckWait, spec.Backoff = time.Minute, []time.Duration{time.Hour}
	_, err := g.c.Groups().Create(ctx, name, spec, client.Earliest())
	g.check(err)
	k := must(g.c.OpenConsumer(ctx, name, client.ConsumeOptions{}))
	defer k.Close()
	g.check(must(k.Next(ctx)).Term(ctx, "unwanted"))
	must(k.Next(ctx)).Nack()
	for range 3 {
		g.check(must(k.Next(ctx)).AckSync(ctx))
	}
}

// checkFeatures makes sure of what a client cannot see.
func (g *goldenNode) checkFeatures() {
	var merged, compressed, compacted bool
	for _, s := range g.store.Log.Status() {
		merged = merged || s.First < s.Last
	}
	for p := range g.store.Replica.View().Partitions() {
		var b batch.Batch
		for at := p.Low; at < p.Next; at = b.End() {
			data, _, _, err := g.store.Log.Read(p.ID, at, 1, nil)
			must(batch.Parse(must(data, err), &b))
			compressed, compacted = compressed || batch.IsCompressed(b.Records), compacted || int(b.Len()) < int(b.Count)
		}
	}
	if !merged || !compressed || !compacted {
		g.t.Fatalf("merged %v, compressed %v, compacted %v", merged, compressed, compacted)
	}
}

// sizeRecord says how large a packed file is: its zeros at the end are not packed. Files of a log are preallocated.
const sizeRecord = "WAXWING.size"

func packGolden(t *testing.T, dir, name string) {
	t.Helper()
	var packed bytes.Buffer
	z, _ := gzip.NewWriterLevel(&packed, gzip.BestCompression)
	w := tar.NewWriter(z)
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		base := filepath.Base(path)
		if err != nil || d.IsDir() || base == "RESERVE" || base == "BALLAST" || base == "LOCK" {
			return err
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		size := len(b)
		b = bytes.TrimRight(b, "\x00")
		if filepath.Ext(base) == ".key" || bytes.Contains(b, []byte("-----BEGIN")) {
			return fmt.Errorf("%s holds a key or certificate", path)
		}
		rel, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		h := &tar.Header{Name: filepath.ToSlash(rel), Mode: 0o600, Size: int64(len(b)),
			PAXRecords: map[string]string{sizeRecord: strconv.Itoa(size)}}
		if err := w.WriteHeader(h); err != nil {
			return err
		}
		_, err = w.Write(b)
		return err
	})
	if err := errors.Join(err, w.Close(), z.Close()); err != nil {
		t.Fatal(err)
	}
	if packed.Len() > goldenSize {
		t.Fatalf("%d bytes packed, want at most %d", packed.Len(), goldenSize)
	}
	if err := os.WriteFile(name, packed.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
}
