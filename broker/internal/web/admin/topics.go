package admin

import (
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/adminjson"
	"github.com/waxwing-mq/waxwing/protocol"
)

func topicCalls() []api.Call {
	const path = "/v1/topics/{topic}"
	return []api.Call{
		jsonCall(listTopics, api.Call{Name: "listTopics", Method: "GET", Path: "/v1/topics", Right: api.Filtered,
			Summary: "List the topics that you may use",
			Params:  []api.Param{{Name: "pattern", Doc: "Only topics that match."}, pageParam, limitParam}}),
		jsonCall(getTopic, api.Call{Name: "getTopic", Method: "GET", Path: path, Right: api.Filtered,
			Summary: "Show a topic on which you have any right"}),
		jsonBodyCall(createTopic, api.Call{Name: "createTopic", Method: "PUT", Path: path, Right: "manage",
			Summary: "Create a topic",
			Params:  []api.Param{{Name: "if_not_exists", Doc: "Succeed if it exists, even with other settings."}},
			Example: api.Example{Path: "/v1/topics/payments", Body: `{"partitions":3,"max_age":"7d"}`}}),
		jsonBodyCall(alterTopic, api.Call{Name: "alterTopic", Method: "PATCH", Path: path, Right: "manage",
			Summary: "Change settings of a topic", Example: api.Example{Body: `{"max_age":"30d"}`}}),
		jsonCall(deleteTopic, api.Call{Name: "deleteTopic", Method: "DELETE", Path: path, Right: "manage",
			Summary: "Delete a topic and its records", Example: api.Example{Path: "/v1/topics/payments"}}),
	}
}

type topicSettings struct {
	Partitions   *uint32   `json:"partitions,omitempty" doc:"Default 1. It can only grow."`
	MaxAge       *duration `json:"max_age,omitempty" doc:"Such as 90m or 7d; 0s means no limit."`
	MaxBytes     *uint64   `json:"max_bytes,omitempty" doc:"0 means no limit."`
	MaxRecords   *uint64   `json:"max_records,omitempty" doc:"0 means no limit."`
	Compact      *bool     `json:"compact,omitempty" doc:"Keep only the latest record of each key."`
	MinAge       *duration `json:"min_age,omitempty" doc:"A record replaces older ones only at this age."`
	TombstoneAge *duration `json:"tombstone_age,omitempty" doc:"Keep tombstones at least this long."`
}

func (s *topicSettings) spec() (spec protocol.TopicSpec, mask uint8) {
	spec = protocol.TopicSpec{
		Partitions:     given(s.Partitions, &mask, protocol.AlterPartitions),
		MaxAgeMs:       given(s.MaxAge, &mask, protocol.AlterMaxAge).ms(),
		MaxBytes:       given(s.MaxBytes, &mask, protocol.AlterMaxBytes),
		MaxRecords:     given(s.MaxRecords, &mask, protocol.AlterMaxRecords),
		Compact:        given(s.Compact, &mask, protocol.AlterCompact),
		MinAgeMs:       given(s.MinAge, &mask, protocol.AlterMinAge).ms(),
		TombstoneAgeMs: given(s.TombstoneAge, &mask, protocol.AlterTombstoneAge).ms(),
	}
	return spec, mask
}

func topicOf(i *protocol.TopicInfo) adminjson.Topic {
	s := &i.Spec
	t := adminjson.Topic{Name: i.Name, Incarnation: i.Incarnation, Created: formatMs(i.CreatedMs),
		CreatedBy: i.CreatedBy, MaxAgeMs: int64(s.MaxAgeMs), MaxBytes: s.MaxBytes, MaxRecords: s.MaxRecords,
		Compact: s.Compact, MinAgeMs: int64(s.MinAgeMs), TombstoneAgeMs: int64(s.TombstoneAgeMs)}
	t.Complete(i.Partitions)
	return t
}

func askTopic(r *api.Request, m protocol.Message) (adminjson.Topic, error) {
	return ask(r, m, func(a *protocol.Topic) adminjson.Topic { return topicOf(&a.Info) })
}

func listTopics(r *api.Request) (none page[adminjson.Topic], err error) {
	m := &protocol.TopicList{Pattern: r.Query("pattern"), After: protocol.AfterLinearizable}
	if m.Max, err = readPage(r, &m.From); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.Topics) page[adminjson.Topic] {
		return pageOf(r, a.Topics, topicOf, a.More, func(last *protocol.TopicInfo) any { return last.Name })
	})
}

func getTopic(r *api.Request) (adminjson.Topic, error) {
	return askTopic(r, &protocol.TopicGet{Name: r.PathValue("topic"), After: protocol.AfterLinearizable})
}

func createTopic(r *api.Request, s *topicSettings) (none adminjson.Topic, err error) {
	m := &protocol.TopicCreate{Name: r.PathValue("topic")}
	m.Spec, _ = s.spec()
	if m.IfNotExists, err = r.Bool("if_not_exists"); err != nil {
		return none, err
	}
	return askTopic(r, m)
}

func alterTopic(r *api.Request, s *topicSettings) (adminjson.Topic, error) {
	m := &protocol.TopicAlter{Name: r.PathValue("topic")}
	if m.Spec, m.Mask = s.spec(); m.Mask == 0 {
		return adminjson.Topic{}, errNoChange
	}
	return askTopic(r, m)
}

func deleteTopic(r *api.Request) (done, error) {
	return change(r, &protocol.TopicDelete{Name: r.PathValue("topic")})
}
