package protocol_test

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"flag"
	"math"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// vector is one golden frame: a message in readable form, and its bytes.
type vector struct {
	Name   string  `json:"name"`
	Kind   uint8   `json:"kind"`
	ID     uint64  `json:"id"`
	Fields []field `json:"fields"` // in the order of the wire, behind kind and id
	Frame  string  `json:"frame"`  // hex, with the length
}

// field is a value in readable form: uint and int as numbers (up to 64 bits), bin as hex, list and array as lists of
// fields. Values in a list have no name. A map is a list of its keys that are not left out, and a time is RFC 3339.
type field struct {
	Name  string `json:"name,omitempty"`
	Type  string `json:"type"`
	Value any    `json:"value"`
}

var capital = regexp.MustCompile(`([a-z0-9])([A-Z])|([A-Z])([A-Z][a-z])`)

// wireName is the name of a field in the frame catalog.
func wireName(f reflect.StructField) string {
	name := strings.ToLower(capital.ReplaceAllString(f.Name, "${1}${3}_${2}${4}"))
	if strings.Contains(f.Type.String(), "time.") {
		name += "_ms"
	}
	return strings.Replace(name, "policy_version", "policy_ver", 1)
}

// onWire returns the number that stands for a time or a duration, and other values unchanged.
func onWire(v reflect.Value) reflect.Value {
	switch x := v.Interface().(type) {
	case time.Time:
		if x.IsZero() {
			return reflect.ValueOf(int64(0))
		}
		return reflect.ValueOf(x.UnixMilli())
	case time.Duration:
		if x == math.MaxInt64 {
			return reflect.ValueOf(uint64(math.MaxUint64))
		}
		return reflect.ValueOf(uint64(x.Milliseconds()))
	}
	return v
}

// describe converts a value to its readable form.
func describe(name string, v reflect.Value) field {
	v = onWire(v)
	switch v.Kind() {
	case reflect.Struct:
		return field{name, "array", describeFields(v)}
	case reflect.String:
		return field{name, "str", v.String()}
	case reflect.Bool:
		return field{name, "bool", v.Bool()}
	case reflect.Int64:
		return field{name, "int", v.Int()}
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			b := make([]byte, v.Len())
			reflect.Copy(reflect.ValueOf(b), v)
			return field{name, "bin", hex.EncodeToString(b)}
		}

		list := []field{}
		for i := range v.Len() {
			list = append(list, describe("", v.Index(i)))
		}
		return field{name, "list", list}
	}

	return field{name, "uint", v.Uint()}
}

func describeFields(v reflect.Value) []field {
	fs := []field{}
	for i := range v.NumField() {
		fs = append(fs, describe(wireName(v.Type().Field(i)), v.Field(i)))
	}
	return fs
}

// keysOf returns the fields of a struct in a management message, with those of the structs that it embeds.
func keysOf(t reflect.Type) []reflect.StructField {
	return slices.DeleteFunc(reflect.VisibleFields(t), func(f reflect.StructField) bool { return f.Anonymous })
}

// describeTagged is describe for a part of a management message.
func describeTagged(name string, v reflect.Value) field {
	v = reflect.Indirect(v)
	if at, ok := reflect.TypeAssert[time.Time](v); ok {
		return field{name, "time", at}
	}

	list := []field{}
	switch {
	case v.CanInt():
		return field{name, "int", v.Int()}
	case v.CanFloat():
		return field{name, "float", v.Float()}
	case v.Kind() == reflect.Struct:
		for _, f := range keysOf(v.Type()) {
			if value := v.FieldByIndex(f.Index); !leftOut(value) {
				list = append(list, describeTagged(codec.TagName(f), value))
			}
		}
		return field{name, "map", list}
	case v.Kind() == reflect.Slice && !isBytes(v.Type()):
		for i := range v.Len() {
			list = append(list, describeTagged("", v.Index(i)))
		}
		return field{name, "list", list}
	}

	return describe(name, v)
}

// leftOut reports whether a sender leaves out the key of v.
func leftOut(v reflect.Value) bool {
	switch {
	case v.Kind() == reflect.Slice || v.Kind() == reflect.Array:
		return v.Len() == 0
	case v.Kind() == reflect.Struct && v.Type() != reflect.TypeFor[time.Time]():
		return len(describeTagged("", v).Value.([]field)) == 0
	}
	return v.IsZero()
}

func describeMessage(m protocol.Message) []field {
	if m.Kind().Management() {
		return []field{describeTagged("", reflect.ValueOf(m))}
	}
	return describeFields(reflect.ValueOf(m).Elem())
}

// checkGolden compares v with a file of testdata, or writes it.
func checkGolden(t *testing.T, file string, v any) {
	t.Helper()
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", " ")
	if err := enc.Encode(v); err != nil {
		t.Fatal(err)
	}

	if *update {
		if err := os.WriteFile(file, b.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(string(want), b.String()); d != "" {
		t.Errorf("the wire changed (-update rewrites %s):\n%s", file, d)
	}
}

// TestVectors compares the bytes of every kind with testdata/frames.json. A change there is a change of the protocol.
func TestVectors(t *testing.T) {
	var all []vector
	for _, k := range protocol.Kinds() {
		for _, f := range fills() {
			m := f.message(k)
			id := uint64(1000) + uint64(k)
			if k == protocol.KindDeliver || k == protocol.KindEvent || k == protocol.KindCredit {
				id = 0
			}

			frame := protocol.AppendFrame(nil, m, id)
			gotID, got, err := protocol.Decode(frame[4:])
			if err != nil || gotID != id {
				t.Fatalf("%s %v: id %d, %v", f.name, k, gotID, err)
			}
			if d := cmp.Diff(m, got); d != "" {
				t.Errorf("%s %v: %s", f.name, k, d)
			}
			all = append(all, vector{k.String() + " " + f.name, uint8(k), id, describeMessage(m), hex.EncodeToString(frame)})
		}
	}

	checkGolden(t, "testdata/frames.json", all)
}

// TestNames checks the numbers and names of kinds and codes.
func TestNames(t *testing.T) {
	seen := map[string]bool{}
	for _, k := range protocol.Kinds() {
		if seen[k.String()] || protocol.New(k).Kind() != k {
			t.Errorf("%v: name or kind is there twice", k)
		}
		seen[k.String()] = true
	}

	for _, c := range protocol.Codes() {
		if got, err := protocol.ParseCode(c.String()); err != nil || got != c {
			t.Errorf("%v: %v, %v", c, got, err)
		}
	}

	if _, err := protocol.ParseCode("nonsense"); err == nil {
		t.Error("a code named nonsense")
	}
	if protocol.Kind(200).String() != "KIND_200" || protocol.Code(900).String() != "code_900" ||
		protocol.Outcome(9).String() != "outcome_9" || protocol.OutcomeUnknown.String() != "unknown" {
		t.Error("unknown values have no text")
	}
	if protocol.New(200) != nil || protocol.New(0) != nil {
		t.Error("a message of an unknown kind")
	}
}
