package cli

import (
	"errors"
	"strings"
	"testing"
)

// TestTableFits prints a table for terminals of different widths, and for a pipe.
func TestTableFits(t *testing.T) {
	table := &Table{Head: []string{"NODE", "DISK_FREE", "ERROR"}}
	table.Add("node-1", Bytes(3<<30/2), "-")
	table.Add("node-2", Bytes(12), "no answer\a")
	wide := "NODE    DISK_FREE  ERROR\n" +
		"node-1  1.5 GiB    -\n" +
		"node-2  12 B       no answer\\a\n"
	long := "NODE       node-1\nDISK_FREE  1.5 GiB\nERROR      -\n\n" +
		"NODE       node-2\nDISK_FREE  12 B\nERROR      no answer\\a\n"

	for width, want := range map[int]string{0: wide, 30: wide, 29: long} {
		if got, _ := table.format(width); got != want {
			t.Errorf("%d columns:\n%s", width, got)
		}
	}

	var out strings.Builder
	if err := table.writeFields(&out); err != nil || out.String() != "node-1\t1610612736\t-\nnode-2\t12\tno answer\\a\n" {
		t.Errorf("pipe: %v\n%s", err, out.String())
	}
}

func TestBytes(t *testing.T) {
	for size, want := range map[Bytes]string{0: "0 B", 1023: "1023 B", 1024: "1.0 KiB", 1<<20 - 1: "1.0 MiB",
		5 << 30: "5.0 GiB", 1<<64 - 1: "16.0 EiB"} {
		if size.String() != want {
			t.Errorf("%d: %s, want %s", uint64(size), size, want)
		}
	}
}

// TestTableWrapsSentences: a sentence in the last column continues in that column.
func TestTableWrapsSentences(t *testing.T) {
	table := &Table{Head: []string{"CHECK", "FINDING"}}
	table.Add("tls", "the broker does not trust the CA that issued your certificate")
	want := "CHECK  FINDING\ntls    the broker does not trust the CA that\n       issued your certificate\n"
	if got, _ := table.format(50); got != want {
		t.Error(got)
	}
}

func TestListLeavesOutColumnsBeforeItShortensCells(t *testing.T) {
	list := &Table{Head: []string{"NAME", "BY", "AT", "REASON"}, Optional: []string{"AT", "BY"}}
	list.Add("orders.europe.north", "me", "noon", "the card was declined")

	for width, want := range map[int]string{
		52: "orders.europe.north  me  noon  the card was declined",
		51: "orders.europe.north  noon  the card was declined",
		47: "orders.europe.north  me  the card was declined",
		42: "orders.europe.north  the card was declined",
		32: "order…ope.north  the card was d…",
		1:  "orde…e.north  the card wa…",
	} {
		got, whole := list.format(width)
		if _, row, _ := strings.Cut(got, "\n"); row != want+"\n" || whole != (width == 52) {
			t.Errorf("%d columns: whole is %v for\n%s", width, whole, got)
		}
	}
}

func TestMessagesCannotControlTheTerminal(t *testing.T) {
	const name = "t-\x1b[2J\r\u009b"

	var out strings.Builder
	a := &App{Stderr: &out}
	a.Infof("note: %q\n\t%s", "é", name)
	a.Warnf("warning: %s", name)
	a.ShowStakes(name)
	a.Report(t.Context(), errors.New(name))

	const escaped = `t-\x1b[2J\r\u009b` + "\n"
	want := "note: \"é\"\n\t" + escaped + "warning: " + escaped + escaped + "waxwing: " + escaped
	if out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}
