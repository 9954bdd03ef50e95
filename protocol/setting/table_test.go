package setting_test

import (
	"encoding/hex"
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

// samples has a value of each type as people write it, and the Go type of its field.
var samples = map[setting.Type]struct{ text, goType string }{
	setting.Bool: {"true", "bool"}, setting.Count: {"3", "uint32"}, setting.Number: {"7", "uint64"},
	setting.Size: {"10GiB", "uint64"}, setting.Duration: {"1d", "time.Duration"}, setting.Text: {"dead", "string"},
	setting.Durations: {"0s,1d", "[]time.Duration"}, setting.Patterns: {"a.>", "[]string"},
	setting.Headers: {`{"name":"id","value_base64":"/w=="}`, "[]protocol.HeaderFilter"},
}

// TestEverySettingSurvivesEveryForm covers each row, also one that is added later.
func TestEverySettingSurvivesEveryForm(t *testing.T) {
	everyForm(t, setting.Topic)
	everyForm(t, setting.Group)
}

func everyForm[S any](t *testing.T, table *setting.Table[S]) {
	for _, row := range table.Rows {
		var spec, stored, fromJSON S
		v, _ := table.Find(&spec, row.Name)
		sample := samples[row.Type]
		if row.Type == setting.Choice {
			sample.text = row.Choices[len(row.Choices)-1]
		} else if got := reflect.TypeOf(v.Pointer()).Elem().String(); got != sample.goType {
			t.Errorf("%s: its field is a %s, but its type needs a %s", row.Name, got, sample.goType)
		}

		if err := v.Set(sample.text); err != nil || v.IsZero() || row.Since < format.First || row.Doc == "" {
			t.Errorf("%+v: %q is not set (%v), or the row is incomplete", row, sample.text, err)
		}

		b := codec.AppendFields(nil, func(f *codec.Fields) { table.Fields(f, &spec, nil) })
		err := codec.ReadAll(b, func(f *codec.Fields) { table.Fields(f, &stored, nil) })
		if d := cmp.Diff(spec, stored); err != nil || d != "" || table.Same(&spec, new(S)) {
			t.Errorf("%s is not stored: %v %s", row.Name, err, d)
		}

		var members map[string]json.RawMessage
		text, _ := json.Marshal(spec)
		if err := json.Unmarshal(text, &members); err != nil {
			t.Fatal(err)
		}

		for to := range table.Values(&fromJSON) {
			if err := to.SetJSON(members[to.Name]); err != nil {
				t.Errorf("%s in %s: %v", to.Name, text, err)
			}
		}

		if !table.Same(&spec, &fromJSON) {
			t.Errorf("%s is read as %+v", text, fromJSON)
		}
	}
}

// TestStoredPairs: logs and checkpoints depend on these bytes.
func TestStoredPairs(t *testing.T) {
	spec, reset := protocol.TopicSpec{Partitions: 3, MaxAge: 5 * time.Millisecond}, []string{"compact"}
	b := codec.AppendFields(nil, func(f *codec.Fields) { setting.Topic.Fields(f, &spec, &reset) })
	if got, want := hex.EncodeToString(b), "93"+"920103"+"920205"+"9205c2"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}

	for problem, text := range map[string]string{"unknown number": "91927f01", "out of order": "92920205920103",
		"twice": "92920103920103", "wrong type": "919201c3", "three values": "9193010303", "zero": "919205c2"} {
		b, _ := hex.DecodeString(text)
		if codec.ReadAll(b, func(f *codec.Fields) { setting.Topic.Fields(f, new(protocol.TopicSpec), nil) }) == nil {
			t.Errorf("%s: accepted", problem)
		}
	}
}

func TestAlterTopic(t *testing.T) {
	type spec = protocol.TopicSpec
	old := spec{Partitions: 2, MaxBytes: 9, Compact: true, MinAge: time.Second, TombstoneAge: time.Hour}
	for name, c := range map[string]struct {
		change  spec
		reset   string
		want    spec
		problem string
	}{
		"others stay": {change: spec{MaxAge: time.Minute},
			want: spec{Partitions: 2, MaxAge: time.Minute, MaxBytes: 9, Compact: true, MinAge: time.Second,
				TombstoneAge: time.Hour}},
		"defaults return": {reset: "max_bytes min_age tombstone_age",
			want: spec{Partitions: 2, Compact: true, TombstoneAge: 24 * time.Hour}},
		"settings of compaction end with it": {reset: "compact", want: spec{Partitions: 2, MaxBytes: 9}},
		"and are not accepted then":          {change: spec{MinAge: time.Hour}, reset: "compact", problem: "set compact"},
		"contradiction":                      {change: spec{MaxRecords: 1}, problem: "use max_bytes"},
	} {
		got, err := setting.Topic.Alter(&old, &c.change, strings.Fields(c.reset), format.First)
		if c.problem == "" && (err != nil || got != c.want) ||
			c.problem != "" && (err == nil || !strings.Contains(err.Error(), c.problem)) {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
}
