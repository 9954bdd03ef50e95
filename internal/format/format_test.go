package format_test

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TestTable compares the table in docs/internals/formats.md with the code.
func TestTable(t *testing.T) {
	page, err := os.ReadFile("../../docs/internals/formats.md")
	if err != nil {
		t.Fatal(err)
	}

	_, table, _ := strings.Cut(string(page), "\n| first program ")
	table, _, _ = strings.Cut(table, "\n\n")
	rows := strings.Split(table, "\n")
	if len(rows) != 2+int(format.Latest) {
		t.Fatalf("the table has %d lines for %d cluster versions", len(rows), format.Latest)
	}

	head := []byte("| cluster version |")
	for _, f := range format.All {
		head = fmt.Appendf(head, " %s |", f.Name)
	}

	if rows[0] != string(head) {
		t.Errorf("the head is\n%s\nwant\n%s", rows[0], head)
	}

	for v := format.First; v <= format.Latest; v++ {
		want := fmt.Appendf(nil, " %d |", v)
		for _, f := range format.All {
			want = fmt.Appendf(want, " %d |", f.At(v))
		}

		if _, got, _ := strings.Cut(rows[1+v][1:], "|"); got != string(want) {
			t.Errorf("the table has\n%s\nwant\n%s", got, want)
		}
		if format.DataFolder.At(v) != uint8(v) {
			t.Errorf("cluster version %d does not raise the data folder, so older programs would open it", v)
		}
		if format.BatchFor(uint64(format.Wire.At(v))) != format.Batch.At(v) {
			t.Errorf("clients of cluster version %d would get batches that they cannot read", v)
		}
	}

	if protocol.Version != format.Wire.Newest() {
		t.Errorf("protocol.Version is %d, the newest is %d", protocol.Version, format.Wire.Newest())
	}
}

// TestAllIsComplete: the table and the golden set follow All, so a format that it lacks would escape both.
func TestAllIsComplete(t *testing.T) {
	source, err := os.ReadFile("format.go")
	names := map[string]bool{}
	for _, f := range format.All {
		names[f.Name] = true
	}
	if defined := strings.Count(string(source), "= define("); err != nil || defined != len(names) {
		t.Errorf("%d formats are defined, All has %d: %v", defined, len(names), err)
	}
}

// TestHeader: every first byte is readable, damaged or newer, and never two of these.
func TestHeader(t *testing.T) {
	damaged := errors.New("damaged")
	for _, f := range format.All {
		for v := range 256 {
			b := append(f.AppendHeader(nil, uint8(v)), "rest"...)
			b[0] = byte(v)
			rest, err := f.CutHeader(b, damaged)
			if errors.Is(err, damaged) != (v == 0) || errors.Is(err, format.ErrNewer) != (v > int(f.Newest())) ||
				err == nil && string(rest) != "rest" {
				t.Errorf("%s version %d: %q, %v", f.Name, v, rest, err)
			}
		}
	}
}
