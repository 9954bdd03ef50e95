package pubsub

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/internal/bom"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/secret"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
)

// headersMax is the most headers that any broker accepts in one record.
var headersMax = (&batch.Limits{RecordBytes: protocol.RecordBytesMax}).Headers()

// item is one record to publish.
type item struct {
	number    int // the number of the record or line, starting at 1
	record    client.Record
	partition int    // -1 lets the key choose the partition
	topic     string // the topic that the line names; only --atomic uses it
	expect    int64  // the offset that the record must get, or -1 for any
}

// input yields the records of a pub command. It reads nothing before the first record is requested.
type input struct {
	read   func(context.Context) (*item, error) // returns nil at the end of the input
	source io.Reader                            // standard input or the file of -f; nil if there is nothing to read
	file   io.Closer                            // the file of -f, or nil
	piped  bool                                 // a pipe or a terminal: reading may wait, and what is read is gone

	lineBytesMax int // set by limitLines
}

// newInput checks the flags and opens the input.
func newInput(a *cli.App, o *pubOptions, body []string) (*input, error) {
	// The global flag --key is easily mistaken for the key of the record.
	if _, err := os.Stat(a.Flags.Key); a.Flags.Key != "" && !secret.IsPEM(a.Flags.Key) && errors.Is(err, os.ErrNotExist) {
		return nil, cli.UsageError("--key: the private key file does not exist; to set the key of a record, use -k")
	}
	if err := o.check(body); err != nil {
		return nil, err
	}

	base, err := o.record()
	if err != nil {
		return nil, err
	}
	return openInput(a, o, base, body)
}

// openInput chooses the source: argument, file or standard input. base has the key, headers and so on that the flags
// give to every record.
func openInput(a *cli.App, o *pubOptions, base client.Record, body []string) (*input, error) {
	in := &input{}
	switch {
	case o.tombstone:
	case len(body) > 0 && body[0] != "-":
		base.Body = []byte(body[0])
	case o.file != "" && o.file != "-":
		f, err := safefile.Open(o.file)
		if err != nil {
			return nil, cli.UsageError("pub: %w", err)
		}
		in.source, in.file = f, f
	default:
		in.source = a.Stdin
	}
	in.piped = in.source != nil && !cli.IsRegularFile(in.source)

	if o.stream() {
		in.read = in.byLine(o, base)
	} else {
		in.read = in.repeated(item{record: base, partition: o.partition, expect: o.expect}, o.count)
	}
	return in, nil
}

// limitLines limits the length of a line, so that the broker's largest record fits even if JSON escapes every byte.
func (in *input) limitLines(limits *protocol.Limits) {
	in.lineBytesMax = max(6*int(limits.RecordBytes), protocol.RecordBytesMax) + 1<<20
}

// wholeBody reads the whole input.
func wholeBody(r io.Reader) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(r, protocol.RecordBytesMax+1))
	if err != nil {
		return nil, fmt.Errorf("read the body: %w", err)
	}
	if len(b) > protocol.RecordBytesMax {
		return nil, cli.UsageError("pub: the body is larger than %d bytes, the limit for any record; split it, or use "+
			"--lines for one record per line", protocol.RecordBytesMax)
	}
	return b, nil
}

// repeated yields one record n times. If there is a source, all of it is the body.
func (in *input) repeated(one item, n int) func(context.Context) (*item, error) {
	return func(context.Context) (*item, error) {
		if one.number == n {
			return nil, nil
		}

		if one.number == 0 && in.source != nil {
			body, err := wholeBody(in.source)
			if err != nil {
				return nil, err
			}
			one.record.Body = body
		}

		one.number++
		next := one
		return &next, nil
	}
}

// byLine yields an item per line, as lines arrive. With --lines, an empty line is a record, too.
func (in *input) byLine(o *pubOptions, base client.Record) func(context.Context) (*item, error) {
	var scanner *bufio.Scanner
	n := 0
	return func(ctx context.Context) (*item, error) {
		if scanner == nil {
			scanner = bufio.NewScanner(bom.NewReader(in.source))
			scanner.Buffer(nil, in.lineBytesMax)
			scanner.Split(scanLinesOnce())
		}

		for scanner.Scan() {
			if ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}

			n++
			if o.lines {
				record := base
				record.Body = bytes.Clone(scanner.Bytes())
				return &item{number: n, record: record, partition: o.partition, expect: -1}, nil
			}
			if !recordjson.IsBlank(scanner.Bytes()) {
				return jsonItem(n, scanner.Bytes(), base, o)
			}
		}

		if errors.Is(scanner.Err(), bufio.ErrTooLong) {
			return nil, cli.UsageError("pub: line %d is longer than %d bytes; each line becomes one record, so split it; "+
				"for a JSON array, use: jq -c '.[]'", n+1, in.lineBytesMax)
		}
		if errors.Is(scanner.Err(), bom.ErrUTF32) {
			return nil, cli.UsageError("pub: %w", scanner.Err())
		}
		return nil, scanner.Err()
	}
}

// scanLinesOnce splits as bufio.ScanLines does, but does not search an unfinished line again after each read. That
// would take quadratic time.
func scanLinesOnce() bufio.SplitFunc {
	searched := 0
	return func(data []byte, atEOF bool) (int, []byte, error) {
		if !atEOF && bytes.IndexByte(data[searched:], '\n') < 0 {
			searched = len(data)
			return 0, nil, nil
		}
		searched = 0
		return bufio.ScanLines(data, atEOF)
	}
}

// jsonItem parses one line of --jsonl. Its fields take precedence over the flags, except --partition. The item
// shares no memory with the line, which may be much larger than its record.
func jsonItem(n int, line []byte, base client.Record, o *pubOptions) (*item, error) {
	l, err := (&recordjson.Decoder{Defaults: batch.Record(base), HeadersMax: headersMax}).Decode(line)
	if err != nil {
		return nil, cli.UsageError("pub: line %d: %w", n, err)
	}

	if l.Expect >= 0 && !o.atomic {
		return nil, cli.UsageError("pub: line %d: expect_offset requires --atomic", n)
	}

	l.Key = bytes.Clone(l.Key)
	l.Body = bytes.Clone(l.Body)
	for i := range l.Headers {
		l.Headers[i].Value = bytes.Clone(l.Headers[i].Value)
	}

	i := &item{number: n, record: client.Record(l.Record), topic: string(l.Topic), expect: l.Expect}
	switch {
	case o.partition >= 0:
		i.partition = o.partition
	case o.atomic:
		i.partition = int(l.Partition)
	default:
		// The line may have been read from another topic, whose partition means nothing in this one.
		i.partition = int(l.PartitionIn(o.topic))
	}

	return i, nil
}

// next returns the next item, or nil at the end. When ctx ends, it abandons a blocked read from a terminal or pipe,
// because the process is about to exit.
func (in *input) next(ctx context.Context) (*item, error) {
	type result struct {
		item *item
		err  error
	}
	if in.piped {
		got := make(chan result, 1)
		go func() {
			i, err := in.read(ctx)
			got <- result{i, err}
		}()

		select {
		case r := <-got:
			return r.item, r.err
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}

	return in.read(ctx)
}

func (in *input) close() {
	if in.file != nil {
		in.file.Close()
	}
}

// options returns the options that publish an item to its partition, at its offset.
func (i *item) options() (list []client.PublishOption) {
	if i.partition >= 0 {
		list = append(list, client.ToPartition(uint32(i.partition)))
	}
	if i.expect >= 0 {
		list = append(list, client.ExpectOffset(i.expect))
	}
	return list
}
