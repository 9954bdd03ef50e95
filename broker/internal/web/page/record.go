package page

import (
	"bytes"
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/search"
)

// How much of a body is shown. All of it can be downloaded.
const (
	textBytesMax = 64 << 10
	hexBytesMax  = 4 << 10
)

// headersMax is how many headers are shown.
const headersMax = 100

type recordPage struct {
	Topic          string
	Partition      uint32
	Offset, TimeMs int64
	Publisher      string
	PolicyVersion  uint64 // 0 if it is not known
	Origin         *batch.Origin
	Reason         string // for a dead record, why it was given up
	URL, Back      string
	Confirm        string // URL for replay and purge; "" if the caller may do neither
	MayPurge       bool
	Commands       []string
	Status         *recordStatus // nil on the page of a dead record
	Problem        *problem      // why the record itself is not shown

	Key         string
	Headers     [][2]string
	MoreHeaders int
	TTL         time.Duration
	EventTime   time.Time
	Bytes       uint64
	Tombstone   bool
	As          string // json, text or hex
	JSON        *jsonNode
	Text        string
	Shortened   bool
}

// loadRecord loads the page of one record, or its body as a download.
func loadRecord(req *pageRequest) (any, error) {
	reader, err := readableTopic(req, req.Query("topic"))
	if err != nil {
		return nil, err
	}

	name := reader.topic.Name
	partitions := reader.topic.Offsets
	partition, err := req.Int("partition", 0, 0, len(partitions)-1)
	if err != nil {
		return nil, err
	}

	offset, err := req.Int("offset", 0, 0, math.MaxInt)
	if err != nil {
		return nil, err
	}

	rows := []recordRow{{Partition: uint32(partition), Offset: int64(offset)}}
	p := &recordPage{Topic: name, Partition: uint32(partition), Offset: int64(offset), Back: link("topic", "name", name),
		URL:      link("record", "topic", name, "partition", partition, "offset", offset),
		Commands: readCommands(req.Host, name, search.Query{}, rows)}

	as := req.Query("as")
	if as == "file" {
		return p.read(reader, as)
	}

	// A queue deletes its finished records, and a worker's identity may lack subscribe. Their status is still of use.
	p.Status = loadRecordStatus(req, name, p.Partition, p.Offset)
	if len(p.Status.Groups) == 0 {
		return p.read(reader, as)
	}

	// Live updates need only the status. Reading the record would add to the audit log each time.
	req.frame.Live = p.URL + "&as=status"
	p.Problem = req.lacksOn(session.Subscribing, name)
	if p.Problem != nil || as == "status" {
		return p, nil
	}
	if _, err := p.read(reader, as); err != nil {
		p.Problem = problemOf(err)
	}
	return p, nil
}

// read returns what show does for the page's record.
func (p *recordPage) read(reader *topicReader, as string) (data any, err error) {
	// If the offset is beyond the end, or its record has expired or was deleted, data stays nil.
	if p.Offset < reader.topic.Offsets[p.Partition].Next {
		err = reader.read(p.Partition, p.Offset, p.Offset+1, func(_ int64, b *batch.Meta, r *batch.Record) bool {
			p.TimeMs = b.TimeMs
			p.Publisher = b.Publisher
			p.PolicyVersion = b.PolicyVersion
			p.Origin = b.Origin
			data = p.show(r, as)
			return false
		})
	}

	if data == nil && err == nil {
		err = notFound("there is no record at this offset; it may have expired or been deleted")
	}
	return data, err
}

// show returns the page with a record's contents, or its body as a download. as is "file", "hex" or "text". If it is
// empty, show chooses the form that suits the body.
func (p *recordPage) show(r *batch.Record, as string) any {
	if as == "file" {
		return download(bytes.Clone(r.Body)) // the record is valid only during the read
	}

	p.Key = oneLine(r.Key, 1024)
	p.TTL = r.TTL
	p.EventTime = r.EventTime
	p.MoreHeaders = max(len(r.Headers)-headersMax, 0)
	for _, h := range r.Headers[:min(len(r.Headers), headersMax)] {
		p.Headers = append(p.Headers, [2]string{oneLine([]byte(h.Name), 256), oneLine(h.Value, 1024)})
	}

	p.Bytes = uint64(len(r.Body))
	p.Tombstone = r.Body == nil
	p.JSON = parseJSON(r.Body)
	switch {
	case as == "" && p.JSON != nil:
		p.As = "json"
	case as == "hex", as == "" && isBinary(r.Body):
		p.As = "hex"
		p.Text = hexDump(r.Body[:min(len(r.Body), hexBytesMax)])
		p.Shortened = len(r.Body) > hexBytesMax
	default:
		p.As = "text"
		p.Text = visible(r.Body, textBytesMax, "\n\t")
		p.Shortened = len(p.Text) > textBytesMax
	}

	return p
}
