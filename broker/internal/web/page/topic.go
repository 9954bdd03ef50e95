package page

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/manage"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// mergedPartitionsMax is the most partitions that one list shows together.
const mergedPartitionsMax = 64

type topicPage struct {
	topicFacts
	By, Search, Partition string // the fields of the search form
	Only                  string // the one partition that is listed, or "" if all are
	New                   int64  // how many records were appended since the list was made
	Problem               *problem
	Rows                  []recordRow
	Forward               bool
	Limited               bool   // the list ends at readBytesMax
	Older, Newer          string // URLs
	Commands              []string

	Listed       []protocol.PartitionInfo // the first partitions
	Groups       []manage.GroupLag
	MoreGroups   bool
	MayPublish   bool
	MayDelete    bool
	Held         int64                      // how many records wait behind open transactions
	Transactions []protocol.TransactionInfo // some of those transactions
	Published    []int64                    // partition and offset of the record that the caller has just published
}

// readableTopic looks up a topic and returns a reader for it. Only reading its records needs the right subscribe.
func readableTopic(req *pageRequest, name string) (*topicReader, error) {
	answer, err := call[*protocol.Topic](req, &protocol.TopicGet{Name: name})
	if err != nil {
		return nil, err
	}
	return &topicReader{request: req, topic: &answer.Info}, nil
}

// loadTopic loads the page of a topic: its figures, groups and open transactions, and a list of records. If the records
// cannot be read, the rest of the page is still shown.
func loadTopic(req *pageRequest) (any, error) {
	reader, err := readableTopic(req, req.Query("name"))
	if err != nil {
		return nil, err
	}

	p := &topicPage{topicFacts: factsOf(*reader.topic, req.Session.Activity().Rates),
		By: req.Query("by"), Search: req.Query("q"), Partition: req.Query("partition")}
	req.frame.Title = p.Name
	req.frame.Live = link("topic", "name", p.Name, "seen", p.Appended)
	p.Listed = p.Offsets[:min(len(p.Offsets), listRows)]
	p.MayPublish = req.lacksOn(session.Publishing, p.Name) == nil
	p.MayDelete = !p.Protected && req.lacksOn(session.Managing, p.Name) == nil

	req.Session.TopicGroups(topic.Name(p.Name), func(g manage.GroupLag) bool {
		p.MoreGroups = len(p.Groups) == listRows
		if !p.MoreGroups {
			p.Groups = append(p.Groups, g)
		}
		return !p.MoreGroups
	})

	// Held counts the records that readers do not get until a transaction ends. Transactions are listed only if there are
	// such records.
	for _, part := range p.Offsets {
		p.Held += part.Held
	}

	if p.Held > 0 {
		open, err := call[*protocol.Transactions](req, &protocol.TransactionList{Topic: p.Name})
		if err != nil {
			return nil, err
		}
		p.Transactions = open.Entries[:min(len(open.Entries), listRows)]
	}

	// The publish form redirects here with the position of the new record: two numbers, its partition and its offset.
	if at := req.Query("published"); at != "" {
		if p.Published, err = parsePosition(at, 2); err != nil {
			return nil, err
		}
	}

	// A live update does not list the records again. It only counts the new ones: seen is the number of records that had
	// been appended when the page was first loaded.
	if req.Query("seen") != "" {
		seen, err := req.Int("seen", 0, 0, math.MaxInt)
		p.New = max(0, p.Appended-int64(seen))
		return p, err
	}

	p.Problem = req.lacksOn(session.Subscribing, p.Name)
	if p.Problem != nil {
		return p, nil
	}
	if err := p.listRecords(req, reader); err != nil {
		p.Problem = problemOf(err)
	}
	return p, nil
}

func (p *topicPage) listRecords(req *pageRequest, reader *topicReader) error {
	m, err := p.newMerger(req, reader)
	if err != nil {
		return err
	}

	// The link back starts where this list begins, and the link onward where it ends.
	p.setLink(m, !m.forward)
	p.Rows, err = m.list()
	p.Limited = errors.Is(err, errReadLimit)
	if err != nil && !p.Limited {
		return err
	}

	p.setLink(m, m.forward)
	p.Commands = p.commands(req.Host)
	return nil
}

// newMerger makes the merger for the page's search, with a cursor at the start position in each chosen partition.
func (p *topicPage) newMerger(req *pageRequest, reader *topicReader) (*merger, error) {
	m := &merger{reader: reader}
	switch p.By {
	case "key":
		m.key = p.Search
	case "body":
		m.text = []byte(p.Search)
	}

	partitions, err := p.choosePartitions(req, m.key)
	if err != nil {
		return nil, err
	}

	offsets, err := p.start(req, reader, partitions)
	if err != nil {
		return nil, err
	}

	m.forward = p.Forward
	for i, info := range partitions {
		info.Next -= info.Held // records behind an open transaction cannot be read yet
		m.cursors = append(m.cursors, &cursor{PartitionInfo: info, at: min(max(offsets[i], info.Low), info.Next)})
	}
	return m, nil
}

// choosePartitions returns the partitions to list: the one that the form names, else the one of the key that is
// searched for, else all. If there are too many to merge, it returns only partition 0.
func (p *topicPage) choosePartitions(req *pageRequest, key string) (_ []protocol.PartitionInfo, err error) {
	only, count := 0, len(p.Offsets)
	switch {
	case p.Partition != "":
		if only, err = req.Int("partition", 0, 0, count-1); err != nil {
			return nil, err
		}
	case key != "":
		only = int(topic.PartitionFor([]byte(key), uint32(count)))
	case count <= mergedPartitionsMax:
		return p.Offsets, nil
	}

	if count > 1 {
		p.Only = strconv.Itoa(only)
	}
	return p.Offsets[only : only+1], nil
}

// start sets the direction of the list, and returns where it starts in each partition.
func (p *topicPage) start(req *pageRequest, reader *topicReader, partitions []protocol.PartitionInfo) ([]int64, error) {
	// The links to newer and older records carry a position.
	if at := cmp.Or(req.Query("from"), req.Query("before")); at != "" {
		p.Forward = req.Query("from") != ""
		return parsePosition(at, len(partitions))
	}

	// A search for an offset or a time lists forward from there. Every other list goes backward from the end.
	search := strings.TrimSpace(p.Search)
	p.Forward = search != "" && p.By != "key" && p.By != "body"
	if !p.Forward {
		return slices.Repeat([]int64{math.MaxInt64}, len(partitions)), nil
	}

	if p.By == "time" {
		at, err := parseTime(search)
		if err != nil {
			return nil, err
		}
		return reader.offsetsAt(at.UnixMilli(), partitions)
	}

	offset, err := strconv.ParseUint(search, 10, 63)
	if err != nil {
		return nil, apierror.Invalid("%.40q is not an offset; write a number, or choose Time, Key or Body", search)
	}
	return slices.Repeat([]int64{int64(offset)}, len(partitions)), nil
}

// parseTime reads what the flags of the CLI take. A time without a zone is in UTC, like all times on the page.
func parseTime(text string) (time.Time, error) {
	for _, zone := range []string{"", " UTC"} {
		if at, err := units.ParseTime(text+zone, time.Now(), units.Past); err == nil {
			return at, nil
		}
	}
	return time.Time{}, apierror.Invalid("%.40q is not a time; write -15m, or 2026-12-24 18:00 in UTC", text)
}

// setLink sets the link that continues from the merger's position in one direction.
func (p *topicPage) setLink(m *merger, forward bool) {
	at, older, newer := m.position()
	base := link("topic", "name", p.Name, "partition", p.Partition, "by", p.By, "q", m.key+string(m.text))
	if forward && newer {
		p.Newer = base + "&from=" + at
	} else if !forward && older {
		p.Older = base + "&before=" + at
	}
}

// commands returns shell commands that read the topic from the oldest listed record on.
func (p *topicPage) commands(host string) []string {
	if len(p.Rows) == 0 {
		return nil
	}

	oldest := p.Rows[len(p.Rows)-1]
	if p.Forward {
		oldest = p.Rows[0]
	}

	from := strconv.FormatInt(oldest.Offset, 10)
	if len(p.Offsets) > 1 && p.Only == "" { // an offset means nothing across partitions
		from = time.UnixMilli(oldest.TimeMs).UTC().Format(time.RFC3339Nano)
	}
	return readCommands(host, p.Name, p.Only, from, len(p.Rows))
}
