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
	By, Search, Partition string // the form
	Only                  string // the one partition that is listed; "" = all
	New                   int64  // records since the list was made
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
	Held         int64                      // records behind open transactions
	Transactions []protocol.TransactionInfo // some of those that hold them
	Published    []int64                    // partition and offset of the record that the caller has just published
}

// readableTopic describes a topic. Reading its records needs subscribe.
func readableTopic(v *visit, name string) (*topicReader, error) {
	answer, err := call[*protocol.Topic](v, &protocol.TopicGet{Name: name})
	if err != nil {
		return nil, err
	}
	return &topicReader{visit: v, topic: &answer.Info}, nil
}

func loadTopic(v *visit) (any, error) {
	reader, err := readableTopic(v, v.Query("name"))
	if err != nil {
		return nil, err
	}

	p := &topicPage{topicFacts: factsOf(*reader.topic, v.Session.Activity().Rates),
		By: v.Query("by"), Search: v.Query("q"), Partition: v.Query("partition")}
	v.frame.Title, v.frame.Live = p.Name, link("topic", "name", p.Name, "seen", p.Appended)
	p.Listed, p.MayPublish = p.Offsets[:min(len(p.Offsets), listRows)], v.lacksOn(session.Publishing, p.Name) == nil
	v.Session.TopicGroups(topic.Name(p.Name), func(g manage.GroupLag) bool {
		p.MoreGroups = len(p.Groups) == listRows
		if !p.MoreGroups {
			p.Groups = append(p.Groups, g)
		}
		return !p.MoreGroups
	})

	for _, part := range p.Offsets {
		p.Held += part.Held
	}

	if p.Held > 0 {
		open, err := call[*protocol.Transactions](v, &protocol.TransactionList{Topic: p.Name})
		if err != nil {
			return nil, err
		}
		p.Transactions = open.Entries[:min(len(open.Entries), listRows)]
	}

	if at := v.Query("published"); at != "" {
		if p.Published, err = parsePosition(at, 2); err != nil {
			return nil, err
		}
	}

	if v.Query("seen") != "" { // a live update leaves the list alone
		seen, err := v.Int("seen", 0, 0, math.MaxInt)
		p.New = max(0, p.Appended-int64(seen))
		return p, err
	}

	p.Problem = v.lacksOn(session.Subscribing, p.Name)
	if p.Problem != nil {
		return p, nil
	}
	if err := p.listRecords(v, reader); err != nil {
		p.Problem = problemOf(err)
	}
	return p, nil
}

func (p *topicPage) listRecords(v *visit, reader *topicReader) error {
	m, err := p.newMerger(v, reader)
	if err != nil {
		return err
	}

	p.setLink(m, !m.forward)
	p.Rows, err = m.list()
	p.Limited = errors.Is(err, errReadLimit)
	if err != nil && !p.Limited {
		return err
	}

	p.setLink(m, m.forward)
	p.Commands = p.commands(v.Host)
	return nil
}

func (p *topicPage) newMerger(v *visit, reader *topicReader) (*merger, error) {
	m := &merger{reader: reader}
	switch p.By {
	case "key":
		m.key = p.Search
	case "body":
		m.text = []byte(p.Search)
	}

	partitions, err := p.choosePartitions(v, m.key)
	if err != nil {
		return nil, err
	}

	offsets, err := p.start(v, reader, partitions)
	if err != nil {
		return nil, err
	}

	m.forward = p.Forward
	for i, info := range partitions {
		info.Next -= info.Held
		m.cursors = append(m.cursors, &cursor{PartitionInfo: info, at: min(max(offsets[i], info.Low), info.Next)})
	}
	return m, nil
}

func (p *topicPage) choosePartitions(v *visit, key string) (_ []protocol.PartitionInfo, err error) {
	only, count := 0, len(p.Offsets)
	switch {
	case p.Partition != "":
		if only, err = v.Int("partition", 0, 0, count-1); err != nil {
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
func (p *topicPage) start(v *visit, reader *topicReader, partitions []protocol.PartitionInfo) ([]int64, error) {
	if at := cmp.Or(v.Query("from"), v.Query("before")); at != "" {
		p.Forward = v.Query("from") != ""
		return parsePosition(at, len(partitions))
	}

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

func parseTime(text string) (time.Time, error) {
	if ago, err := units.ParseDuration(strings.TrimPrefix(text, "-")); err == nil {
		return time.Now().Add(-ago), nil
	}
	for _, layout := range []string{time.RFC3339, time.DateTime, "2006-01-02 15:04", time.DateOnly} {
		if at, err := time.Parse(layout, text); err == nil {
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

// commands read from the oldest record of the list.
func (p *topicPage) commands(host string) []string {
	if len(p.Rows) == 0 {
		return nil
	}

	oldest := p.Rows[len(p.Rows)-1]
	if p.Forward {
		oldest = p.Rows[0]
	}

	from := strconv.FormatInt(oldest.Offset, 10)
	if len(p.Offsets) > 1 && p.Only == "" {
		from = time.UnixMilli(oldest.TimeMs).UTC().Format(time.RFC3339Nano)
	}
	return readCommands(host, p.Name, p.Only, from, len(p.Rows))
}
