package pubsub

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const outputBufferBytes = 64 << 10

// Printer prints messages.
type Printer struct {
	Out     *bufio.Writer
	Form    string // the value of -o
	headers bool
	handles bool // also print handles with -o jsonl
	color   bool
	JSON    *json.Encoder
	encoder recordjson.Encoder
	begun   batchHead // what encoder was last begun with
}

// batchHead is what the records of a batch share.
type batchHead struct {
	topic     string
	partition uint32
	meta      batch.Meta
}

// NewPrinter returns a printer for standard output, in the format of -o. With headers, Pretty shows the headers of each
// message, too.
func NewPrinter(a *cli.App, headers bool) *Printer {
	out := bufio.NewWriterSize(a.Stdout, outputBufferBytes)
	p := &Printer{Out: out, Form: a.Flags.Output, headers: headers, JSON: json.NewEncoder(out)}
	p.JSON.SetEscapeHTML(false)
	p.color = a.Flags.Color == "always" || a.Flags.Color == "auto" && cli.IsTerminal(a.Stdout) &&
		a.Env("NO_COLOR") == ""
	return p
}

// Print prints one message, and flushes Out.
func (p *Printer) Print(m *client.Message) error {
	var err error
	switch p.Form {
	case "raw":
		_, _ = p.Out.Write(m.Body) // The next write repeats its error.
		err = p.Out.WriteByte('\n')
	case "body":
		_, err = p.Out.Write(m.Body)
	case "json", "jsonl":
		err = p.printJSON(m)
	default:
		err = p.Pretty(m)
	}

	if err == nil {
		err = p.Out.Flush()
	}
	return err
}

// printJSON prints the line of MessageJSON, without the cost of reflection.
func (p *Printer) printJSON(m *client.Message) error {
	line := append(p.Out.AvailableBuffer(), '{')
	if p.handles {
		line = append(line, `"handle":`...)
		line = recordjson.AppendString(line, handleOf(m))
		line = append(line, ',')
	}

	if head := (batchHead{m.Topic, m.Partition, metaOf(m)}); head != p.begun {
		p.begun = head
		p.encoder.Begin(m.Topic, m.Partition, &p.begun.meta)
	}
	line = p.encoder.Append(line, m.Offset, (*batch.Record)(&m.Record))
	_, err := p.Out.Write(append(line, "}\n"...))
	return err
}

// Flush writes what is buffered. If that fails, cli.App.Report makes the command fail.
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
		fmt.Fprintf(p.Out, " event_time=%v", recordjson.FormatEventTime(m.EventTime))
	}
	if m.Body == nil {
		fmt.Fprint(p.Out, " tombstone")
	}

	fmt.Fprintf(p.Out, " from %s%s\n", cli.Printable(m.Publisher), plain)

	switch o := m.Origin; {
	case o == nil:
	case o.Topic == m.Topic && o.Reason == batch.ReasonRestored:
		fmt.Fprintf(p.Out, "%srestored; said to be first published by %s%s\n", dim, cli.Printable(o.Publisher), plain)
	default: // A dead letter also says where the original record was, and why it failed.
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

// MessageJSON returns a line of -o jsonl. pub --jsonl accepts it.
func MessageJSON(m *client.Message) *recordjson.Record {
	meta := metaOf(m)
	return recordjson.Of(m.Topic, m.Partition, m.Offset, &meta, (*batch.Record)(&m.Record))
}

func metaOf(m *client.Message) batch.Meta {
	meta := batch.Meta{TimeMs: m.Time.UnixMilli(), Publisher: m.Publisher, SPKI: m.PublisherSPKI,
		PolicyVersion: m.PolicyVersion}
	if o := m.Origin; o != nil {
		meta.Origin = &batch.Origin{Topic: o.Topic, Partition: o.Partition, Offset: topic.Offset(o.Offset),
			TimeMs: o.Time.UnixMilli(), Publisher: o.Publisher, SPKI: o.PublisherSPKI, Reason: o.Reason, Count: o.Attempts}
	}
	return meta
}
