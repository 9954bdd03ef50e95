package handshake

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/tlstrace"
)

// traceJSON is a handshake with -o json.
type traceJSON struct {
	Version     string        `json:"version"`
	CipherSuite string        `json:"cipher_suite"`
	Resumed     bool          `json:"resumed"`
	Messages    []messageJSON `json:"messages"`
}

type messageJSON struct {
	Number     int              `json:"number,omitempty"`
	Name       string           `json:"name"`
	FromClient bool             `json:"from_client"`
	Micros     int64            `json:"at_us"`
	Size       int              `json:"size_bytes"`
	Encrypted  bool             `json:"encrypted"`
	Fields     []tlstrace.Field `json:"fields"`
	Proves     string           `json:"proves"`
}

// show prints one handshake in full, or two side by side.
func show(a *cli.App, captures []*tlstrace.Capture) error {
	if a.Flags.Output == "json" {
		list := make([]traceJSON, len(captures))
		for i, c := range captures {
			list[i] = toJSON(c.Trace)
		}
		return a.PrintJSON(list)
	}
	if len(captures) == 2 {
		return compare(a, captures[0].Trace, captures[1].Trace)
	}
	return Print(a.Stdout, captures[0].Trace)
}

func toJSON(t *tlstrace.Trace) traceJSON {
	out := traceJSON{Version: t.Version, CipherSuite: t.CipherSuite, Resumed: t.Resumed, Messages: []messageJSON{}}
	for i := range t.Messages {
		m := &t.Messages[i]
		fields := append([]tlstrace.Field{}, m.Fields...)
		out.Messages = append(out.Messages, messageJSON{Number: number(t, m), Name: m.Name, FromClient: m.FromClient,
			Micros: m.At.Microseconds(), Size: m.Size, Encrypted: m.Encrypted, Fields: fields, Proves: m.Proves})
	}
	return out
}

// number returns the step number that a message has in the usual diagrams of TLS 1.2, or 0 for other versions.
func number(t *tlstrace.Trace, m *tlstrace.Message) int {
	if t.Version != "TLS 1.2" {
		return 0
	}
	return m.Number()
}

// Print prints a handshake with everything that its messages say.
func Print(w io.Writer, t *tlstrace.Trace) error {
	for i := range t.Messages {
		m := &t.Messages[i]
		encrypted := ""
		if m.Encrypted {
			encrypted = ", encrypted"
		}

		fmt.Fprintf(w, "%9s  %s  %s%s (%d bytes%s)\n", milliseconds(m.At), arrow(m), numbered(t, m), m.Name, m.Size,
			encrypted)
		for _, f := range m.Fields {
			fmt.Fprintf(w, "%13s%s: %s\n", "", f.Name, cli.Printable(f.Value))
		}
		fmt.Fprintf(w, "%13sproves %s\n", "", m.Proves)
	}

	_, err := fmt.Fprintf(w, "\n%s, %s: %s\n", t.Version, t.CipherSuite, strings.Join(totals(t), ", "))
	return err
}

func totals(t *tlstrace.Trace) []string {
	return []string{fmt.Sprint(len(t.Messages), " messages"), fmt.Sprint(t.Bytes(true), " bytes from the client"),
		fmt.Sprint(t.Bytes(false), " from the server"), milliseconds(t.Duration())}
}

func milliseconds(d time.Duration) string {
	return strconv.FormatFloat(float64(d.Microseconds())/1000, 'f', 1, 64) + " ms"
}

func arrow(m *tlstrace.Message) string {
	if m.FromClient {
		return "client -> server"
	}
	return "client <- server"
}

func numbered(t *tlstrace.Trace, m *tlstrace.Message) string {
	if n := number(t, m); n > 0 {
		return strconv.Itoa(n) + " "
	}
	return ""
}

// compare prints a full handshake beside one that resumed its session.
func compare(a *cli.App, full, resumed *tlstrace.Trace) error {
	t := &cli.Table{Head: []string{"FULL", "RESUMED"}}
	for i := range max(len(full.Messages), len(resumed.Messages)) {
		t.Add(cell(full, i), cell(resumed, i))
	}
	t.Add("", "")
	for i, total := range totals(full) {
		t.Add(total, totals(resumed)[i])
	}
	return a.Print(nil, t)
}

func cell(t *tlstrace.Trace, i int) string {
	if i >= len(t.Messages) {
		return ""
	}
	m := &t.Messages[i]
	direction := "<- "
	if m.FromClient {
		direction = "-> "
	}
	return fmt.Sprintf("%s%s (%d bytes)", direction, m.Name, m.Size)
}
