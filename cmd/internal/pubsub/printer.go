package pubsub

import (
	"bufio"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// Printer prints messages.
type Printer struct {
	Out     *bufio.Writer
	live    bool // flush after each message
	Form    string
	headers bool
	handles bool // also print handles with -o jsonl
	color   bool
	JSON    *json.Encoder
}

func NewPrinter(a *cli.App, headers bool) *Printer {
	out := bufio.NewWriterSize(a.Stdout, 64<<10)
	p := &Printer{Out: out, live: true, Form: a.Flags.Output, headers: headers, JSON: json.NewEncoder(out)}
	p.JSON.SetEscapeHTML(false)
	p.color = a.Flags.Color == "always" || a.Flags.Color == "auto" && cli.IsTerminal(a.Stdout) &&
		a.Env("NO_COLOR") == ""
	return p
}

// Print prints one message. With live, the reader of a pipe gets it at once.
func (p *Printer) Print(m *client.Message) error {
	var err error
	switch p.Form {
	case "raw":
		_, err = p.Out.Write(append(m.Body, '\n'))
	case "json", "jsonl":
		j := MessageJSON(m)
		if p.handles {
			j.Handle = handleOf(m)
		}
		err = p.JSON.Encode(j)
	default:
		err = p.Pretty(m)
	}
	if err == nil && p.live {
		err = p.Out.Flush()
	}
	return err
}

func (p *Printer) Flush() { _ = p.Out.Flush() }

// Pretty prints a message for people: one line of metadata, then the body. Control characters are escaped, so that a
// record cannot drive the terminal.
func (p *Printer) Pretty(m *client.Message) error {
	dim, plain := "", ""
	if p.color {
		dim, plain = "\x1b[2m", "\x1b[0m"
	}
	fmt.Fprintf(p.Out, "%s%s/%d@%d %s", dim, m.Topic, m.Partition, m.Offset, cli.FormatTime(m.Time))
	if m.Key != nil {
		fmt.Fprintf(p.Out, " key=%s", cli.Printable(string(m.Key)))
	}
	if !m.EventTime.IsZero() {
		fmt.Fprintf(p.Out, " event_time=%v", formatEventTime(m.EventTime))
	}
	if m.Body == nil {
		fmt.Fprint(p.Out, " tombstone")
	}
	fmt.Fprintf(p.Out, " from %s%s\n", cli.Printable(m.Publisher), plain)
	if o := m.Origin; o != nil {
		fmt.Fprintf(p.Out, "%swas %s/%d@%d %s from %s, %d deliveries: %s%s\n", dim, o.Topic, o.Partition, o.Offset,
			cli.FormatTime(o.Time), cli.Printable(o.Publisher), o.Attempts, cli.Printable(o.Reason), plain)
	}
	if p.headers {
		for _, h := range m.Headers {
			text := cli.Printable(h.Name)
			if h.Value != nil {
				text += ": " + cli.Printable(string(h.Value))
			}
			fmt.Fprintln(p.Out, dim+text+plain)
		}
	}
	if m.Body == nil {
		return nil
	}
	_, err := io.WriteString(p.Out, cli.Printable(strings.TrimSuffix(string(m.Body), "\n"))+"\n")
	return err
}

// RecordJSON is a line of -o jsonl. pub --jsonl accepts it.
type RecordJSON struct {
	Handle    string `json:"handle,omitempty"` // only with sub --ack manual
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	Offset    int64  `json:"offset"`
	Time      string `json:"time"`
	FieldsJSON
	Publisher string      `json:"publisher"`
	SPKI      string      `json:"publisher_spki"`
	Policy    uint64      `json:"policy_version"`
	Origin    *originJSON `json:"origin,omitempty"`
}

// originJSON says where a record was before the broker moved it.
type originJSON struct {
	Topic     string `json:"topic"`
	Partition uint32 `json:"partition"`
	Offset    int64  `json:"offset"`
	Time      string `json:"time"`
	Publisher string `json:"publisher"`
	SPKI      string `json:"publisher_spki"`
	Reason    string `json:"reason"`
	Attempts  uint64 `json:"attempts"`
}

func originOf(o *client.Origin) *originJSON {
	if o == nil {
		return nil
	}
	return &originJSON{o.Topic, o.Partition, o.Offset, cli.FormatTime(o.Time), o.Publisher,
		hex.EncodeToString(o.PublisherSPKI[:]), o.Reason, o.Attempts}
}

func MessageJSON(m *client.Message) *RecordJSON {
	return &RecordJSON{Topic: m.Topic, Partition: m.Partition, Offset: m.Offset, Time: cli.FormatTime(m.Time),
		Publisher: m.Publisher, SPKI: hex.EncodeToString(m.PublisherSPKI[:]), Policy: m.PolicyVersion,
		Origin: originOf(m.Origin), FieldsJSON: FieldsOf(&m.Record)}
}
