package protocol_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol"
)

// fromClient decodes a body as the client port does.
func fromClient(body []byte) (protocol.Message, error) {
	kind, id, err := protocol.PeekRequest(body)
	if err != nil {
		return nil, err
	} else if !kind.Known() {
		return nil, &protocol.UnknownKindError{Kind: kind, ID: id}
	}
	m := protocol.New(kind)
	return m, protocol.DecodeRequest(body, m)
}

// answerTo is codeOf for the client port, where only a request can fail without its connection.
func answerTo(body []byte, err error) string {
	kind, id, _ := protocol.PeekRequest(body)
	if id == 0 || kind == protocol.KindHello || kind == protocol.KindForward || kind == protocol.KindForwarded {
		return "malformed"
	}
	return codeOf(err)
}

// lenient is a body that only the client port takes, and the one encoding of its message. Both are hex.
type lenient struct {
	Name      string `json:"name"`
	Body      string `json:"body"`
	Canonical string `json:"canonical"`
}

const settleHead = "945a01" + "01" + "91" + "98" + "0301000101c200"

var lenients = []lenient{
	{"a wide integer", "930601cf0000000000000001", "93060101"},
	{"a signed form", "930601d30000000100000000", "930601cf0000000100000000"},
	{"a float of 32 bits", "930601ca3f800000", "93060101"},
	{"a float of 2^53-1", "930601cb433fffffffffffff", "930601cf001fffffffffffff"},
	{"a wide head", "dc0003cd0006d00100", "93060100"},
	{"a wide map and str", "932101de0001d904" + key("name")[2:] + "da000174", "93210181" + key("name") + "a174"},
	{"undefined", "93210182" + key("after") + "d40000" + key("name") + "a174", "93210181" + key("name") + "a174"},
	{"105 days as a float", "93200181" + key("spec") + "81" + key("max_age") + "cb4200e5dee0000000",
		"93200181" + key("spec") + "81" + key("max_age") + "cf000000021cbbdc00"},
	{"a reason of 600 bytes", settleHead + "da0258" + strings.Repeat("78", 600),
		settleHead + "da0200" + strings.Repeat("78", 512)},
	{"half a surrogate pair in a reason", settleHead + "a478eda0bd", settleHead + "a478efbfbd"},
}

func TestLenient(t *testing.T) {
	checkGolden(t, "testdata/lenient.json", lenients)
	for _, c := range lenients {
		if m, err := fromClient(raw(t, c.Body)); err != nil || !bytes.Equal(body(m, 1), raw(t, c.Canonical)) {
			t.Errorf("%s: %+v, %v", c.Name, m, err)
		}
		if _, _, err := protocol.Decode(raw(t, c.Body)); err == nil {
			t.Errorf("%s is also taken from a node", c.Name)
		}
	}
}

func TestWrongFieldIsNamed(t *testing.T) {
	for text, want := range map[string]string{
		settleHead + "01": "reason",
		"945a01" + "01" + "91" + "98" + "0301000101c2a0a0": "delay_ms",
		"945a01" + "01" + "01":                             "items",
		"935a01" + "01":                                    "items",
		"94180101" + "92a16101":                            "patterns",
		"93210181" + key("after") + "ca3fc00000":           "after",
	} {
		_, err := fromClient(raw(t, text))
		if wrong, ok := errors.AsType[*codec.FieldError](err); !ok || wrong.Field != want {
			t.Errorf("%s: %v, want the field %s", text, err, want)
		}
	}
}

func TestWrongFieldSaysWhatIsWrong(t *testing.T) {
	for text, want := range map[string]string{
		"94180101" + "dc0041" + strings.Repeat("a161", 65):  `field "patterns": it has 65 values; give at most 64`,
		"94180101" + "91da0100" + strings.Repeat("61", 256): `field "patterns": it has 256 bytes; give at most 255`,
		"935a01" + "01":   `field "items": it is missing`,
		settleHead + "01": `field "reason": msgpack value has the wrong type`,
	} {
		_, err := fromClient(raw(t, text))
		if wrong, ok := errors.AsType[*codec.FieldError](err); !ok || wrong.Error() != want {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

// FuzzDecodeRequest looks for a body that the client port takes, but whose message another reader would not.
func FuzzDecodeRequest(f *testing.F) {
	for _, k := range protocol.Kinds() {
		f.Add(body(fills()[1].message(k), uint64(k)))
	}

	for _, c := range lenients {
		f.Add(raw(f, c.Body))
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		var m protocol.Message
		var err error
		if got := allocated(func() { m, err = fromClient(b) }); got > uint64(2<<20+400*len(b)) {
			t.Fatalf("%d bytes allocated for %d", got, len(b))
		}
		if err != nil {
			return
		}
		if _, again, err := protocol.Decode(body(m, 1)); err != nil || !bytes.Equal(body(m, 1), body(again, 1)) {
			t.Fatalf("%v does not come back: %v", m.Kind(), err)
		}
	})
}
