package page

import (
	"strings"

	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// listRows is the length of the lists of topics, groups, partitions and clients.
const listRows = 100

// list is one page of topics or groups.
type list[Row any] struct {
	Search string
	Rows   []Row
	Next   string // the URL of the next page; "" on the last page
}

// matcher finds names by a pattern with wildcards, or by a part of the name.
func matcher(search string) func(topic.Name) bool {
	search = strings.TrimSpace(search)
	if pattern, err := topic.ParsePattern(search); err == nil && strings.ContainsAny(search, "*>") {
		return pattern.Match
	}
	search = strings.ToLower(search)
	return func(name topic.Name) bool { return strings.Contains(strings.ToLower(string(name)), search) }
}

type topicFacts struct {
	protocol.TopicInfo
	Appended int64
	Rate     float64
}

func factsOf(info protocol.TopicInfo, rates map[topic.Name]float64) topicFacts {
	f := topicFacts{TopicInfo: info, Rate: rates[topic.Name(info.Name)]}
	for _, p := range info.Offsets {
		f.Appended += p.Next
	}
	return f
}

type topicsPage struct {
	list[topicFacts]
	MayCreate bool
}

// loadTopics lists the topics that match the search. A search may be any part of a name, which TOPIC_LIST cannot filter
// by, so loadTopics pages through the topics until it has enough matches.
func loadTopics(req *pageRequest) (any, error) {
	req.updateLive()
	p := &topicsPage{list[topicFacts]{Search: req.Query("q")}, req.managesAny()}
	match := matcher(p.Search)
	rates := req.Session.Activity().Rates
	for after := req.Query("after"); ; {
		answer, err := call[*protocol.Topics](req, &protocol.TopicList{From: after})
		if err != nil {
			return nil, err
		}

		for _, info := range answer.Topics {
			if match(topic.Name(info.Name)) {
				if len(p.Rows) == listRows { // one more match shows that there is a next page
					p.Next = link("topics", "q", p.Search, "after", after)
					return p, nil
				}
				p.Rows = append(p.Rows, factsOf(info, rates))
			}
			after = info.Name
		}

		if !answer.More {
			return p, nil
		}
	}
}
