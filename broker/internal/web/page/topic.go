package page

import (
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/manage"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

type topicPage struct {
	topicFacts
	Search  *recordSearch
	New     int64    // how many records were appended since the list was made
	Problem *problem // why there is no list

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
	return &topicReader{request: req, topic: &answer.Info, began: time.Now()}, nil
}

// loadTopic loads the page of a topic: its figures, groups and open transactions, and a list of records. If the records
// cannot be read, the rest of the page is still shown.
func loadTopic(req *pageRequest) (any, error) {
	reader, err := readableTopic(req, req.Query("name"))
	if err != nil {
		return nil, err
	}

	p := &topicPage{topicFacts: factsOf(*reader.topic, req.Session.Activity().Rates),
		Search: newRecordSearch(req, reader.topic)}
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
	if err := p.Search.run(req, reader); err != nil {
		p.Problem = problemOf(err)
	}
	return p, nil
}
