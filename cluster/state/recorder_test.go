package state_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/format"
)

var recordVersion = flag.Uint("record", 0, "record the logs of this cluster version in "+recordedDir)

// The length of a recorded log and the intervals of its samples, in entries.
const (
	recordedEntries = 3_000
	digestEvery     = 8
	checkpointEvery = 25 * digestEvery
)

// limitProfiles has the limits of the recorded logs. A refusal early in a workflow hides its later steps, so no single
// profile reaches every limit.
var limitProfiles = map[string]apply.Limits{
	"default": {},
	"counts": {Topics: 7, Partitions: 14, TopicPartitions: 3, Producers: 8, PrincipalProducers: 4, Windows: 14,
		Batches: 24, IdempotentBatches: 4, PolicyBytes: 12, Revocations: 5, Tokens: 6, RenewalChains: 4, Groups: 7,
		Scheduled: 2, Transactions: 2, TransactionalIDs: 4, GroupParked: 2},
	"bytes": {GroupBytes: 9_000, PrincipalGroupBytes: 4_500, OneGroupBytes: 2_500, ScheduledBytes: 40,
		PrincipalScheduledBytes: 20, TransactionBytes: 1_500, Partitions: 30, Windows: 30, Producers: 5},
	"tiny": {GroupBytes: 2_400, OneGroupBytes: 160, TransactionBytes: 600, Partitions: 7, Windows: 7, Batches: 4,
		Revocations: 2, RenewalChains: 2, Groups: 4},
}

// TestGeneratedLogsReplay keeps the recorder working for the next cluster version. With -record, it writes the logs of
// a version: for each profile, one that stays at the version, and one that is upgraded to it from the first.
func TestGeneratedLogsReplay(t *testing.T) {
	if *recordVersion == 0 {
		recordLog(t, "trial", limitProfiles["counts"], format.First, format.Latest, 2*checkpointEvery)
		return
	}

	last := format.ClusterVersion(*recordVersion)
	for _, first := range slices.Compact([]format.ClusterVersion{format.First, last}) {
		for _, profile := range slices.Sorted(maps.Keys(limitProfiles)) {
			name := fmt.Sprintf("v%d-%s.jsonl.zst", last, profile)
			if first != last {
				name = fmt.Sprintf("v%d-to-%s", first, name)
			}

			file := recordLog(t, name, limitProfiles[profile], first, last, recordedEntries)
			if err := writeNewFile(filepath.Join(recordedDir, name), file); err != nil {
				t.Fatal(err)
			}
			t.Logf("add to recordedSums: %q: \"%x\",", name, sha256.Sum256(file))
		}
	}
}

// recordLog generates a log whose seed is its name, and returns its file after checking that it replays.
func recordLog(t *testing.T, name string, limits apply.Limits, first, last format.ClusterVersion, entries int) []byte {
	t.Helper()
	var text bytes.Buffer
	lines := json.NewEncoder(&text)
	lines.SetEscapeHTML(false)
	if err := lines.Encode(limitFields(&limits)); err != nil {
		t.Fatal(err)
	}

	m := state.New(limits)
	g := newGenerator(uint64(crc32.ChecksumIEEE([]byte(name))))
	for n := 1; n <= entries; n++ {
		// Each version gets an equal part of the log.
		g.version = first + format.ClusterVersion((n-1)*int(last-first+1)/entries)
		g.flooding = limits == apply.Limits{} && entries-n < len(floods)
		index, entry := g.entry(m.View())

		var e apply.Effects
		if err := m.Apply(index, entry, &e); err != nil {
			t.Fatalf("%s: index %d: %v", name, index, err)
		}
		if _, err := state.Restore(limits, from(encoded(m.Checkpoint()))); err != nil {
			t.Fatalf("%s: index %d, %q: %v", name, index, state.Describe(entry).Commands, err)
		}
		if err := g.observe(&e); err != nil {
			t.Fatalf("%s: index %d: %v", name, index, err)
		}

		step := recordedStep{Index: index, Entry: hex.EncodeToString(entry), Effects: effectsText(&e)}
		for i := range e.Results {
			step.Results = append(step.Results, resultText(&e.Results[i]))
		}
		if n%digestEvery == 0 {
			step.Digest = digestText(m)
			step.Usage = usageTexts(m)
		}
		if n%checkpointEvery == 0 {
			step.Checkpoint = checkpointSum(encoded(m.Checkpoint()))
		}
		if err := lines.Encode(step); err != nil {
			t.Fatal(err)
		}
	}

	compressor, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedBestCompression),
		zstd.WithEncoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	file := compressor.EncodeAll(text.Bytes(), nil)

	recorded, err := decodeRecordedLog(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := recorded.replay(); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return file
}

// writeNewFile fails if the file exists, so that a log cannot be recorded again by accident.
func writeNewFile(path string, content []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	return errors.Join(err, f.Close())
}
