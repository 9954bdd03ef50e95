package state_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
)

// recordedDir holds logs together with the outcomes that the program which froze their cluster version gave them. Each
// file is zstd-compressed JSON: a line with the limits, then a recordedStep per line.
const recordedDir = "testdata/recorded"

// recordedSums pins the SHA-256 of each log. Never change or remove a row: if a replay fails, replicas of different
// releases would diverge, and the change to the state machine needs a new cluster version.
var recordedSums = map[string]string{
	"v1-bytes.jsonl.zst":         "83a189b15e1694ad622a4db9fb36c6c2722a838fbf2a12534666bc8a6ee227b3",
	"v1-counts.jsonl.zst":        "a30c0a574fddc31bb7bae1b119ee08b2b42aac74bc88f8a1fa10b193555398e0",
	"v1-default.jsonl.zst":       "ae7f263553fa34a9f93b843716dc4d228b94e55a987b79b53405bb973d0048ee",
	"v1-tiny.jsonl.zst":          "75342804a86a62ba9b12656f4931903a30c12c54d2631392230ff3a99da165bc",
	"v1-to-v2-bytes.jsonl.zst":   "0d6167b765e4dca171c1c991227bb9102bbd078eea50e3cfe9e600b8570e1852",
	"v1-to-v2-counts.jsonl.zst":  "166e20fd88870b9b7e8507e4dfc69a14e3100a1955de248bcec11593a87f9f16",
	"v1-to-v2-default.jsonl.zst": "2b752432000b443d55078a7fce0de52b96f47a82530d25c3d6b553fd6ff583eb",
	"v1-to-v2-tiny.jsonl.zst":    "c22585c27b060cc53c2d4f4bcbc78d0791f42bbd6e0b6e89c3681ad0c4be02f6",
	"v1-to-v3-bytes.jsonl.zst":   "78e5a7fe82d42df29a368092ba49d20cded0dd68d30ea7a5e51655d6396be569",
	"v1-to-v3-counts.jsonl.zst":  "f96ce4fdc0bdb5745191b091818224b66fc47608cfd76c01ad3fde57dcca0492",
	"v1-to-v3-default.jsonl.zst": "b6842d76d690b2f2a53af173d2abec116a57098cf5d5d33b26b0455c89351ad6",
	"v1-to-v3-tiny.jsonl.zst":    "aa5bf7779e54737123c4ce8b4ef2600efb3a848a4ad9197084952c1c8f9a090a",
	"v1-to-v4-bytes.jsonl.zst":   "fb3cc8a4cae4b557bd5bc70ed681fa351dcc33f02d40b0281a271caf4ec69eed",
	"v1-to-v4-counts.jsonl.zst":  "0d75bb11c92cf36b3d446101c7c70321f2c6907e3ea17bfa7e10ba6a42ba261a",
	"v1-to-v4-default.jsonl.zst": "358c5d93525b277fbe1f3ceea435cc6d6529ce30eef8385b2634cf2a624e3abd",
	"v1-to-v4-tiny.jsonl.zst":    "cf546bb7913173ab70d0ebc9c51f2652d91e9a1a74f0eb56aeed6e94e78074e0",
	"v2-bytes.jsonl.zst":         "824e8b0b7cc8d7203ebc438f992452ccd8c0ec1de674284bb89a9c85c564d9a0",
	"v2-counts.jsonl.zst":        "fd64a3a9169a881e06659a86cc1549db1da3c0b5af09cc45af4e7c0a3e114907",
	"v2-default.jsonl.zst":       "bfc9627ec962f1d3dbdd96876687c60487c19f022a05e879f4fa401c18f59566",
	"v2-tiny.jsonl.zst":          "316ec1a4657db1d3568c287b9d3c353c2c30ee471f8ebc724a0efa6903eee55b",
	"v3-bytes.jsonl.zst":         "8bfd440084ba91a45717c91ef4e38960da450b18e2820b626c409dea202812db",
	"v3-counts.jsonl.zst":        "81667f564b1e2a8c9b99a3b6ee4ea10c5e199899be1cd5a34ce692b3c1296129",
	"v3-default.jsonl.zst":       "dd0b9a28ae7a203d5854a696e5fb94d12199d9142dadb20844cf6e9d07003384",
	"v3-tiny.jsonl.zst":          "966ab9107daa3f0218e58b520946ac4cb34d65e718fcaec859451582709eb5ab",
	"v4-bytes.jsonl.zst":         "4514b82470eae3005c957ff4ed48a66c0604ea882843e5bd557fae9fc0275ce7",
	"v4-counts.jsonl.zst":        "fd130b66b75780817b7a4e9b8207134aa8b1f8eaac0f3299b8c84f1db8050fc3",
	"v4-default.jsonl.zst":       "1c497e8697d2db253d7438b059758f914528f3af0a4b63e88b9cc14ab2ed2aa9",
	"v4-tiny.jsonl.zst":          "d6e55c8c59370238c46be1527b9d0dba4c7ec2decb8c963de41112cb8da22285",
}

// recordedLog is the content of one file.
type recordedLog struct {
	limits map[string]int // by the names of limitFields
	steps  []recordedStep
}

// recordedStep is a Raft entry and its expected outcome.
type recordedStep struct {
	Index   uint64   `json:"index"`
	Entry   string   `json:"entry"` // hexadecimal, which compresses better than base64
	Results []string `json:"results"`
	Effects string   `json:"effects,omitempty"`

	// Only some steps have the following fields, because digests are slow to compute and cannot be compressed.
	Digest     string            `json:"digest,omitempty"`
	Usage      map[string]string `json:"usage,omitempty"`
	Checkpoint string            `json:"checkpoint,omitempty"` // the SHA-256 of its chunks
}

// TestRecordedLogsReplayUnchanged applies the logs of every frozen cluster version, and compares all outcomes.
func TestRecordedLogsReplayUnchanged(t *testing.T) {
	files, err := os.ReadDir(recordedDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if recordedSums[file.Name()] == "" {
			t.Errorf("%s has no checksum in recordedSums", file.Name())
		}
	}

	for _, name := range slices.Sorted(maps.Keys(recordedSums)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			file, err := os.ReadFile(filepath.Join(recordedDir, name))
			if err != nil {
				t.Fatal(err)
			}
			if got := fmt.Sprintf("%x", sha256.Sum256(file)); got != recordedSums[name] {
				t.Fatalf("%s has SHA-256 %s, want %s; a recorded log must never change", name, got, recordedSums[name])
			}

			recorded, err := decodeRecordedLog(file)
			if err != nil {
				t.Fatal(err)
			}
			if err := recorded.replay(); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		})
	}
}

func decodeRecordedLog(file []byte) (*recordedLog, error) {
	text, err := zstd.NewReader(bytes.NewReader(file), zstd.WithDecoderConcurrency(1))
	if err != nil {
		return nil, fmt.Errorf("decompress: %w", err)
	}
	defer text.Close()

	lines := json.NewDecoder(text)
	lines.DisallowUnknownFields() // A misspelled tag must not turn a comparison off.

	l := new(recordedLog)
	if err := lines.Decode(&l.limits); err != nil {
		return nil, fmt.Errorf("decode the limits: %w", err)
	}
	for lines.More() {
		var step recordedStep
		if err := lines.Decode(&step); err != nil {
			return nil, fmt.Errorf("decode step %d: %w", len(l.steps), err)
		}
		l.steps = append(l.steps, step)
	}
	return l, nil
}

// replay returns the first difference from the recording. It uses two machines, because a restart rebuilds indexes and
// counts, and so can both cause a fault and hide one.
func (l *recordedLog) replay() error {
	var limits apply.Limits
	for name, value := range l.limits {
		*limitFields(&limits)[name] = value
	}

	continuous, restarted := state.New(limits), state.New(limits)
	for _, step := range l.steps {
		if err := step.check(continuous); err != nil {
			return fmt.Errorf("index %d: %w", step.Index, err)
		}
		if err := step.check(restarted); err != nil {
			return fmt.Errorf("index %d, only on a machine restored from a checkpoint: %w", step.Index, err)
		}
		if step.Checkpoint == "" {
			continue
		}

		chunks := encoded(continuous.Checkpoint())
		if got := checkpointSum(chunks); got != step.Checkpoint {
			return fmt.Errorf("index %d: %w", step.Index, difference("checkpoint", got, step.Checkpoint))
		}

		var err error
		restarted, err = state.Restore(limits, from(chunks))
		if err != nil {
			return fmt.Errorf("index %d: restore the checkpoint: %w", step.Index, err)
		}
	}
	return nil
}

// check applies the entry, and compares the outcome.
func (s *recordedStep) check(m *state.Machine) error {
	entry, err := hex.DecodeString(s.Entry)
	if err != nil {
		return fmt.Errorf("decode the entry: %w", err)
	}

	var e apply.Effects
	if err := m.Apply(s.Index, entry, &e); err != nil {
		return fmt.Errorf("apply: %w", err)
	}
	if len(e.Results) != len(s.Results) {
		return fmt.Errorf("got %d results, want %d", len(e.Results), len(s.Results))
	}

	for i, want := range s.Results {
		if got := resultText(&e.Results[i]); got != want {
			return difference(fmt.Sprintf("result of command %d (%s)", i, state.Describe(entry).Commands[i]), got, want)
		}
	}
	if got := effectsText(&e); got != s.Effects {
		return difference(fmt.Sprintf("effects of %q", state.Describe(entry).Commands), got, s.Effects)
	}
	if s.Digest == "" {
		return nil
	}

	// The cause of a difference from here on can be any entry since the previous digest.
	usage := usageTexts(m)
	for limit, want := range s.Usage {
		if got := usage[limit]; got != want {
			return difference(fmt.Sprintf("usage of %s after %q", limit, state.Describe(entry).Commands), got, want)
		}
	}
	if got := digestText(m); got != s.Digest {
		return difference(fmt.Sprintf("digest after %q", state.Describe(entry).Commands), got, s.Digest)
	}
	return nil
}

func difference(what, got, want string) error {
	return fmt.Errorf("%s:\n got: %s\nwant: %s", what, got, want)
}
