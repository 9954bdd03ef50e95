package codec_test

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

type Embedded struct {
	Small uint8 `json:"small"`
}

type item struct {
	Name string    `json:"name" max:"4"`
	Room [8]byte   `json:"room"`
	At   time.Time `json:"at"`
}

// tagged has a field of each type that management messages use.
type tagged struct {
	Embedded
	Count  uint32    `json:"count"`
	Big    uint64    `json:"big"`
	Signed int64     `json:"signed"`
	Narrow int8      `json:"narrow"`
	Yes    bool      `json:"yes"`
	Real   float64   `json:"real"`
	Text   string    `json:"text"`
	Data   []byte    `json:"-" msgpack:"data" max:"4"`
	Sum    [2]byte   `json:"sum"`
	At     time.Time `json:"at,omitzero"`
	Names  []string  `json:"names" max:"2,3"`
	Items  []item    `json:"items"`
	One    *item     `json:"one"`
}

func writeTagged(v *tagged) []byte {
	return codec.AppendFields(nil, func(f *codec.Fields) { f.Tagged(v, false) })
}

func readTagged(b []byte, strict bool) (v tagged, err error) {
	err = codec.ReadAll(b, func(f *codec.Fields) { f.Tagged(&v, strict) })
	return v, err
}

// pair is a map with one key, in hex.
func pair(key, value string) string {
	return "81" + hex.EncodeToString(codec.AppendStr(nil, key)) + value
}

// wrongValues pass the scan. The library alone would accept most of them.
var wrongValues = []struct {
	name, bytes, field string
	want               error
}{
	{"257 in 8 bits", pair("small", "cd0101"), "small", codec.ErrRange},
	{"2^32+1 in 32 bits", pair("count", "cf0000000100000001"), "count", codec.ErrRange},
	{"128 in 8 signed bits", pair("narrow", "cc80"), "narrow", codec.ErrRange},
	{"-129 in 8 signed bits", pair("narrow", "d1ff7f"), "narrow", codec.ErrRange},
	{"2^63 as signed", pair("signed", "cf8000000000000000"), "signed", codec.ErrRange},
	{"-1 as unsigned", pair("big", "ff"), "big", codec.ErrRange},
	{"float as integer", pair("big", "cb3ff0000000000000"), "big", codec.ErrType},
	{"integer as float", pair("real", "01"), "real", codec.ErrType},
	{"float of 32 bits", pair("real", "ca3f800000"), "real", codec.ErrRange},
	{"infinity", pair("real", "cb7ff0000000000000"), "real", codec.ErrRange},
	{"minus infinity", pair("real", "cbfff0000000000000"), "real", codec.ErrRange},
	{"not a number", pair("real", "cb7ff8000000000001"), "real", codec.ErrRange},
	{"integer as bool", pair("yes", "01"), "yes", codec.ErrType},
	{"bin as str", pair("text", "c401ff"), "text", codec.ErrType},
	{"bin as str in a list", pair("names", "91c401ff"), "names", codec.ErrType},
	{"str as bin", pair("data", "a161"), "data", codec.ErrType},
	{"long bin", pair("data", "c4050102030405"), "data", codec.ErrCount},
	{"short fixed bin", pair("sum", "c40101"), "sum", codec.ErrCount},
	{"long fixed bin", pair("sum", "c403010203"), "sum", codec.ErrCount},
	{"long list", pair("names", "93a0a0a0"), "names", codec.ErrCount},
	{"long str in a list", pair("names", "91a461616161"), "names", codec.ErrCount},
	{"long str in a struct in a list", pair("items", "91"+pair("name", "a56161616161")), "name", codec.ErrCount},
	{"long str behind a pointer", pair("one", pair("name", "a56161616161")), "name", codec.ErrCount},
	{"array as message", "90", "", codec.ErrType},
	{"array as struct", pair("one", "93 a56161616161 c0 c0"), "one", codec.ErrType},
	{"nil as message", "c0", "", codec.ErrType},
	{"nil in a list", pair("items", "91c0"), "items", codec.ErrType},
	{"embedded struct by its name", pair("Embedded", pair("small", "cd0101")), "Embedded", codec.ErrUnknownField},
	{"str as time", pair("at", "b4"+hex.EncodeToString([]byte("2026-01-01T00:00:00Z"))), "at", codec.ErrType},
	{"array as time", pair("at", "920101"), "at", codec.ErrType},
	{"year 0", pair("at", "c70cff 00000000 fffffff1886e08ff"), "at", codec.ErrRange},
	{"year 10000", pair("at", "c70cff 00000000 0000003afff44180"), "at", codec.ErrRange},
	{"2^63-1 seconds", pair("at", "c70cff 00000000 7fffffffffffffff"), "at", codec.ErrRange},
	{"-2^63 seconds", pair("at", "c70cff 00000000 8000000000000000"), "at", codec.ErrRange},
	{"10^9 nanoseconds in 12 bytes", pair("at", "c70cff 3b9aca00 0000003afff4417f"), "at", codec.ErrRange},
	{"10^9 nanoseconds in 8 bytes", pair("at", "d7ff ee6b2800 00000000"), "at", codec.ErrRange},
}

func TestTaggedRefusesWrongValues(t *testing.T) {
	refuses := func(name, text, field string, want error) {
		for _, strict := range []bool{false, true} {
			_, err := readTagged(raw(t, text), strict)
			if wrong, ok := errors.AsType[*codec.FieldError](err); !ok || wrong.Field != field || !errors.Is(err, want) {
				t.Errorf("%s, strict %v: %v; want %v in field %q", name, strict, err, want, field)
			}
		}
	}

	for _, c := range wrongValues {
		refuses(c.name, c.bytes, c.field, c.want)
	}

	for key := range strings.FieldsSeq("small count big signed yes real text data sum at names items one") {
		refuses("nil as "+key, pair(key, "c0"), key, codec.ErrType)
	}
}

func TestTaggedAcceptsTheLimits(t *testing.T) {
	for _, text := range []string{
		pair("small", "ccff"), pair("count", "ceffffffff"), pair("big", "cfffffffffffffffff"), pair("narrow", "d080"),
		pair("signed", "cf7fffffffffffffff"), pair("signed", "d38000000000000000"), pair("real", "cb7fefffffffffffff"),
		pair("data", "c40401020304"), pair("names", "92a3616161a0"), pair("at", "d6ff ffffffff"),
		pair("at", "d7ff ee6b27ff ffffffff"), pair("at", "c70cff 00000000 fffffff1886e0900"),
		pair("at", "c70cff 3b9ac9ff 0000003afff4417f"),
	} {
		v, err := readTagged(raw(t, text), true)
		if _, noJSON := json.Marshal(v); err != nil || noJSON != nil {
			t.Errorf("%s: %v; as JSON: %v", text, err, noJSON)
		}
	}
}

func TestTaggedTimesAreUTCAndWholeMilliseconds(t *testing.T) {
	at := time.Date(2026, 9, 10, 12, 0, 0, 1_999_999, time.FixedZone("east", 3600))
	v, err := readTagged(writeTagged(&tagged{Items: []item{{At: at}}}), true)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := v.Items[0].At, at.Truncate(time.Millisecond); !got.Equal(want) || got.Location() != time.UTC {
		t.Errorf("got %v, want %v in UTC", got, want)
	}
}

// An empty map has one byte, and stands for a struct of many.
func TestTaggedListsHaveABudget(t *testing.T) {
	const n = 1 << 20
	b := append(codec.AppendArray(raw(t, pair("items", "")), n), bytes.Repeat([]byte{0x80}, n)...)
	var err error
	if got := allocated(func() { _, err = readTagged(b, false) }); got > 1<<16 || !errors.Is(err, codec.ErrCount) {
		t.Errorf("%d bytes allocated: %v", got, err)
	}
}

func TestTaggedRepairsTextThatIsNotUTF8(t *testing.T) {
	v := tagged{Text: "a\xffb", Data: []byte{0xff}, Names: []string{"\xc3"}, One: &item{Name: "\xff"}}
	b := codec.AppendFields([]byte("before"), func(f *codec.Fields) { f.Tagged(&v, false) })
	rest, kept := bytes.CutPrefix(b, []byte("before"))
	got, err := readTagged(rest, true)
	want := tagged{Text: "a\uFFFDb", Data: []byte{0xff}, Names: []string{"\uFFFD"}, Items: []item{},
		One: &item{Name: "\uFFFD"}}
	if d := cmp.Diff(want, got); err != nil || d != "" || !kept {
		t.Errorf("%x: %v %s", b, err, d)
	}
	if v.Text != "a\xffb" || v.Names[0] != "\xc3" || v.One.Name != "\xff" {
		t.Errorf("writing changed the message: %+v", v)
	}
}
