package page

import (
	"cmp"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/search"
)

// searchFields are the fields of the search form, and parameters of the topic page.
const searchFields = "key header text since until partition offset"

// recordSearch is the list of records on a topic's page: the latest ones, or the results of a search.
type recordSearch struct {
	Form    url.Values // as typed
	Rows    []recordRow
	Forward bool

	IsFiltered bool // the form has a key, a header or a text
	Unfinished bool // the page has reached its read limit
	Percent    int  // how much of the range has been searched
	Earlier    int  // matches on the previous pages

	Older, Newer string // URLs
	Commands     []string

	topic *protocol.TopicInfo
	query search.Query
	fixed url.Values // Form, with times that do not depend on when a link is followed
}

// newRecordSearch reads the form. Pasted values often have spaces around them, or the ellipsis of a preview.
func newRecordSearch(req *pageRequest, info *protocol.TopicInfo) *recordSearch {
	s := &recordSearch{Form: url.Values{}, topic: info, fixed: url.Values{"name": {info.Name}}}
	for field := range strings.FieldsSeq(searchFields) {
		value := strings.TrimSpace(req.Query(field))
		if field == "key" { // A space may belong to a key, as in the API. A copied cell ends with a tab or a newline.
			value = strings.Trim(req.Query(field), "\t\r\n")
		}
		if value != "" {
			s.Form.Set(field, value)
			s.fixed.Set(field, value)
		}
	}

	s.query.Text = strings.Trim(s.Form.Get("text"), "…")
	s.query.Headers = s.Form["header"]
	if s.Form.Has("key") {
		s.query.Key = new(s.Form.Get("key"))
	}
	s.IsFiltered = !s.query.IsEmpty()
	return s
}

// run fills the list, and the links that continue it.
func (s *recordSearch) run(req *pageRequest, reader *topicReader) (err error) {
	if s.Earlier, err = req.Int("found", 0, 0, math.MaxInt32); err != nil {
		return err
	}

	m, err := s.newMerger(req, reader)
	if err != nil {
		return err
	}

	// The link back starts where this list begins, and the link onward where it ends.
	s.setLink(m, !m.forward)
	if s.Rows, s.Unfinished, err = m.list(); err != nil {
		return err
	}

	s.setLink(m, m.forward)
	s.Percent = m.percentDone()
	s.Commands = readCommands(req.Host, s.topic.Name, s.query, s.Rows)
	return nil
}

// newMerger makes a merger with a cursor at the start position of each chosen partition.
func (s *recordSearch) newMerger(req *pageRequest, reader *topicReader) (*merger, error) {
	filter, err := search.Compile(s.query, time.Now())
	if err != nil {
		return nil, apierror.Invalid("%v", err)
	}

	partition, offset, err := s.parsePlace()
	if err != nil {
		return nil, err
	}

	partitions := s.topic.Offsets
	if partition >= 0 {
		partitions = partitions[partition : partition+1]
	}
	cursors, err := s.newCursors(reader, partitions)
	if err != nil {
		return nil, err
	}

	starts, err := s.starts(req, len(cursors), offset)
	if err != nil {
		return nil, err
	}
	for i, start := range starts {
		cursors[i].at = min(max(start, cursors[i].low), cursors[i].end)
	}

	m := &merger{reader: reader, forward: s.Forward, filter: filter, text: []byte(s.query.Text), cursors: cursors}
	if s.IsFiltered {
		m.prepareSearch()
	}
	return m, nil
}

// parsePlace returns the chosen partition and offset, or -1. The field offset also takes both, as the list shows them.
func (s *recordSearch) parsePlace() (partition, offset int64, err error) {
	partitionText, offsetText, hasBoth := strings.Cut(s.Form.Get("offset"), "/")
	if !hasBoth {
		partitionText, offsetText = s.Form.Get("partition"), s.Form.Get("offset")
	}

	if partition, err = parseNumber("partition", partitionText); err != nil {
		return 0, 0, err
	}
	if count := int64(len(s.topic.Offsets)); partition >= count {
		return 0, 0, apierror.Invalid("the topic has the partitions 0 to %d", count-1)
	}

	offset, err = parseNumber("offset", offsetText)
	return partition, offset, err
}

// parseNumber reads a number as the pages print it. It returns -1 for an empty text.
func parseNumber(field, text string) (int64, error) {
	if text == "" {
		return -1, nil
	}

	n, err := strconv.ParseUint(strings.ReplaceAll(strings.TrimSpace(text), ",", ""), 10, 63)
	if err != nil {
		return 0, apierror.Invalid("the %s %.40q is not a number; to find a key or a text, use its field", field, text)
	}
	return int64(n), nil
}

// newCursors returns the readable offsets of each partition within the form's time range.
func (s *recordSearch) newCursors(reader *topicReader, partitions []protocol.PartitionInfo) ([]*cursor, error) {
	since, err := s.offsetsAt(reader, partitions, "since", 0)
	if err != nil {
		return nil, err
	}
	until, err := s.offsetsAt(reader, partitions, "until", time.Millisecond) // The range includes its last moment.
	if err != nil {
		return nil, err
	}

	cursors := make([]*cursor, len(partitions))
	for i, p := range partitions {
		c := &cursor{partition: p.Partition, low: p.Low, end: p.Next - p.Held}
		if since != nil {
			c.low = max(c.low, since[i])
		}
		if until != nil {
			c.end = min(c.end, until[i])
		}
		c.low = min(c.low, c.end)
		cursors[i] = c
	}
	return cursors, nil
}

// offsetsAt returns the first offset of each partition from a field's time on, or nil if the field is empty.
func (s *recordSearch) offsetsAt(reader *topicReader, partitions []protocol.PartitionInfo, field string,
	shift time.Duration) ([]int64, error) {
	if !s.Form.Has(field) {
		return nil, nil
	}

	at, err := parseTime(s.Form.Get(field))
	if err != nil {
		return nil, err
	}

	s.fixed.Set(field, at.UTC().Format("2006-01-02T15:04:05.000Z"))
	return reader.offsetsAt(at.Add(shift).UnixMilli(), partitions)
}

// parseTime reads what the flags of the CLI take. A time without a zone is in UTC, like all times on the page. One
// without a date is today's, because a narrow list leaves the date out.
func parseTime(text string) (time.Time, error) {
	today := time.Now().UTC().Format(time.DateOnly)
	for _, completed := range []string{text, text + " UTC", today + " " + text + " UTC"} {
		if at, err := units.ParseTime(completed, time.Now(), units.Past); err == nil {
			return at, nil
		}
	}
	return time.Time{}, apierror.Invalid("%.40q is not a time; write -15m, or 2026-12-24 18:00 in UTC", text)
}

// starts sets the direction of the list, and returns where it starts in each partition.
func (s *recordSearch) starts(req *pageRequest, partitions int, offset int64) ([]int64, error) {
	// The links to newer and older records carry a position.
	if at := cmp.Or(req.Query("from"), req.Query("before")); at != "" {
		s.Forward = req.Query("from") != ""
		return parsePosition(at, partitions)
	}

	// A list from an offset or a time goes forward from there. Every other list goes backward from the end.
	s.Forward = offset >= 0 || s.Form.Has("since")
	if !s.Forward {
		offset = math.MaxInt64
	}
	return slices.Repeat([]int64{offset}, partitions), nil
}

// setLink sets the link that continues from the merger's position in one direction.
func (s *recordSearch) setLink(m *merger, forward bool) {
	at, older, newer := m.position()
	base := "topic?" + s.fixed.Encode()
	if found := s.Earlier + len(s.Rows); s.IsFiltered && found > 0 {
		base += "&found=" + strconv.Itoa(found)
	}

	if forward && newer {
		s.Newer = base + "&from=" + at
	} else if !forward && older {
		s.Older = base + "&before=" + at
	}
}

// Onward returns the link that continues in the direction of the list, or "" at its end.
func (s *recordSearch) Onward() string {
	if s.Forward {
		return s.Newer
	}
	return s.Older
}
