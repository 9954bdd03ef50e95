package protocol_test

import (
	"bytes"
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
)

var (
	kindHeading = regexp.MustCompile(`^### (?:\d+ )?(\w+)$`)
	tableRow    = regexp.MustCompile(`^\| ([a-z][a-z0-9_]*) \| ([^|]+) \|`)
	shortKey    = regexp.MustCompile("`(\\w+)` \\(([^;)]+)")
)

// peerTables reads docs/internals/links.md. It returns the fields of each frame or struct as "NAME: TYPE". A paragraph
// that begins with "Keys:" stands for a table.
func peerTables(t *testing.T) map[string][]string {
	t.Helper()
	text, err := os.ReadFile("../docs/internals/links.md")
	if err != nil {
		t.Fatal(err)
	}

	tables := map[string][]string{}
	section := ""
	inKeys := false
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if h := kindHeading.FindStringSubmatch(line); h != nil {
			section = h[1]
			tables[section] = []string{}
		}

		fields := tableRow.FindAllStringSubmatch(line, 1)
		inKeys = strings.HasPrefix(line, "Keys:") || inKeys && line != ""
		if inKeys {
			fields = shortKey.FindAllStringSubmatch(line, -1)
		}

		for _, f := range fields {
			if section != "" && f[2] != "type" {
				tables[section] = append(tables[section], f[1]+": "+strings.ReplaceAll(f[2], "array ", ""))
			}
		}
	}
	return tables
}

// TestPeerFramesAreDocumented compares the handwritten tables of docs/internals/links.md with the code. TestCatalog
// covers every kind that this page lacks.
func TestPeerFramesAreDocumented(t *testing.T) {
	tables := peerTables(t)
	inCatalog := newCatalog(t).written

	var compare func(name string, l layout)
	compare = func(name string, l layout) {
		var want []string
		for _, f := range l.fields() {
			want = append(want, f.name+": "+f.wireType)
			if inner := f.named.Type().Name(); f.isStruct() && !inCatalog[inner] {
				compare(inner, layout{l.message, f.named})
			}
		}
		if !slices.Equal(tables[name], want) {
			t.Errorf("docs/internals/links.md: %s has the fields %q, want %q", name, tables[name], want)
		}
	}

	for _, k := range protocol.Kinds() {
		if tables[k.String()] != nil {
			compare(k.String(), layoutOf(k))
		}
	}
}

var example = regexp.MustCompile("(?s)```text\n# ([A-Z_]+)\n(.*?)```")

// TestExamples decodes the example frames of PROTOCOL.md.
func TestExamples(t *testing.T) {
	text, err := os.ReadFile("../PROTOCOL.md")
	if err != nil {
		t.Fatal(err)
	}

	examples := example.FindAllStringSubmatch(string(text), -1)
	if len(examples) < 5 {
		t.Fatalf("%d examples", len(examples))
	}

	for _, e := range examples {
		bytesOnly := regexp.MustCompile(`#.*|\s`).ReplaceAllString(e[2], "")
		frame := raw(t, bytesOnly)
		id, m, err := protocol.Decode(frame[4:])
		if err != nil || m.Kind().String() != e[1] {
			t.Errorf("%s: %v", e[1], err)
			continue
		}
		if again := protocol.AppendFrame(nil, m, id); !bytes.Equal(again, frame) {
			t.Errorf("%s: is %x, comes back as %x", e[1], frame, again)
		}
	}
}

var codeHeading = regexp.MustCompile(`(?m)^## (\d+) (\w+)$`)

// TestErrorsDocument checks that docs/reference/errors.md has a section for every code, and none for another.
func TestErrorsDocument(t *testing.T) {
	text, err := os.ReadFile("../docs/reference/errors.md")
	if err != nil {
		t.Fatal(err)
	}

	var got, want []string
	for _, h := range codeHeading.FindAllStringSubmatch(string(text), -1) {
		got = append(got, h[1]+" "+h[2])
	}

	for _, c := range protocol.Codes() {
		want = append(want, fmt.Sprintf("%d %v", c, c))
	}

	if !reflect.DeepEqual(got, want) {
		t.Errorf("docs/reference/errors.md has %v, the code %v", got, want)
	}
}
