package storage_test

import (
	"bytes"
	"encoding/base64"
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/storage/keyring"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// setKeys gives a ring one key for each letter.
func setKeys(t *testing.T, r *keyring.Ring, letters string) {
	t.Helper()
	var text []byte
	for _, b := range []byte(letters) {
		text = append(base64.StdEncoding.AppendEncode(text, bytes.Repeat([]byte{b}, keyring.KeyBytes)), '\n')
	}
	if _, err := r.Set(text); err != nil {
		t.Fatal(err)
	}
}

// TestRekey turns encryption on, and changes the key. Batches, digests and checkpoints stay as they are.
func TestRekey(t *testing.T) {
	suite.Need(t, suite.Check)
	o := storage.Options{Dir: t.TempDir(), TailBytes: 1, Keys: new(keyring.Ring)}
	l := open(t, o)
	want := bytes.Join(segmentsOf(t, l, 3, 10, 500, 1, 2)[1], nil)
	l.Layout()
	before, _ := l.Exporter.Listing()
	state := checkpointOf(t, l)

	for _, letters := range []string{"a", "ba"} {
		setKeys(t, o.Keys, letters)
		pin := l.Exporter.Pin()
		if err := l.Compact(t.Context()); err != nil || l.KeysInUse()[o.Keys.Current()] > 0 {
			t.Fatalf("files have changed while they are copied: %v", err)
		}

		pin.Release()
		if err := l.Compact(t.Context()); err != nil || l.Rekey(3) || l.KeysInUse()[o.Keys.Current()] != 3 {
			t.Fatalf("the keys in use are %v: %v", l.KeysInUse(), err)
		}

		after, _ := l.Exporter.Listing()
		got, err := readAll(l, 1, 0)
		if err != nil || !bytes.Equal(got, want) || len(before.Differences(after)) > 0 ||
			!slices.Equal(checkpointOf(t, l), state) {
			t.Fatalf("the contents have changed: %v", err)
		}
	}

	for letters, wantErr := range map[string]error{"b": nil, "a": keyring.ErrNoKey} {
		keys, good := new(keyring.Ring), 0
		setKeys(t, keys, letters)
		err := storage.Verify(t.Context(), o.Dir, keys, func(s storage.SegmentStatus) {
			if s.Error != "" {
				t.Errorf("with the key %s: %s", letters, s.Error)
			} else if s.State == storage.StateSealed {
				good++
			}
		})
		if !errors.Is(err, wantErr) || errors.Is(err, storage.ErrCorrupt) || err == nil && good != 3 {
			t.Errorf("with the key %s: %d segments, %v", letters, good, err)
		}
	}
}

// TestRepairEncrypted: a flipped bit in a value is damage, and another node's files mend it once their key is here.
func TestRepairEncrypted(t *testing.T) {
	suite.Need(t, suite.Check)
	own, other := new(keyring.Ring), new(keyring.Ring)
	setKeys(t, own, "a")
	setKeys(t, other, "b")
	r := &replicas{t: t, dir: t.TempDir(), other: open(t, storage.Options{TailBytes: 1, Replicated: true, Keys: other})}
	r.own = open(t, storage.Options{Dir: r.dir, TailBytes: 1, Replicated: true, Keys: own})
	want := bytes.Join(segmentsOf(t, r.own, 3, 10, 500, 1)[1], nil)
	segmentsOf(t, r.other, 3, 10, 500, 1)
	r.own.Layout()
	r.own.Repairer.FindMissingRanges()
	flipIn(t, r.dir, "0000000001-0000000001", "000001.vlog", 200, 1)
	if st, err := r.own.Scrubber.VerifySegment(t.Context(), "0000000001-0000000001", 0); err != nil || st.Error == "" {
		t.Fatalf("%+v, %v", st, err)
	}

	if _, err := readAll(r.own, 1, 0); !errors.Is(err, storage.ErrCorrupt) {
		t.Errorf("read: %v", err)
	}
	if _, err := r.repair(); !errors.Is(err, keyring.ErrNoKey) || errors.Is(err, storage.ErrWrongSegment) {
		t.Errorf("repair without the other node's key: %v", err)
	}

	setKeys(t, own, "ab")
	if done, err := r.repair(); done == 0 || err != nil {
		t.Fatalf("%d repairs: %v", done, err)
	}

	got, err := readAll(r.own, 1, 0)
	used := slices.Collect(maps.Keys(r.own.KeysInUse()))
	if err != nil || !bytes.Equal(got, want) || !slices.Equal(used, own.IDs()[:1]) {
		t.Errorf("after the repair: the keys %v, %v", used, err)
	}
}
