package admin

import (
	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

func topicCalls() []api.Call {
	const path = "/v1/topics/{topic}"
	return []api.Call{
		jsonCall(listTopics, api.Call{Name: "listTopics", Method: "GET", Keeps: apierror.KeepsMemory, Path: "/v1/topics",
			Right:   api.Filtered,
			Summary: "List the topics that you have access to",
			Params:  []api.Param{{Name: "pattern", Doc: "List only topics that match this pattern."}, pageParam, limitParam}}),
		jsonCall(getTopic, api.Call{Name: "getTopic", Method: "GET", Keeps: apierror.KeepsMemory, Path: path,
			Right:   "describe",
			Summary: "Show a topic on which you have any permission"}),
		settingsCall(createTopic, protocol.TopicSpec{}, api.Call{Name: "createTopic", Method: "PUT",
			Keeps: apierror.KeepsChange, Path: path,
			Right: "manage", Summary: "Create a topic; repeating with the same settings succeeds",
			Params: []api.Param{{Name: "if_not_exists", Type: api.Boolean,
				Doc: "Succeed if the topic exists, unless a specified queue or compact setting differs."}},
			Example: api.Example{Path: "/v1/topics/payments", Body: `{"partitions":3,"max_age":"7d"}`}}),
		settingsCall(alterTopic, topicChange{}, api.Call{Name: "alterTopic", Method: "PATCH", Keeps: apierror.KeepsChange,
			Path:  path,
			Right: "manage", Summary: "Change a topic's settings", Example: api.Example{Body: `{"max_age":"30d"}`},
			Params: confirmParams}),
		settingsCall(previewTopic, topicPreview{}, api.Call{Name: "previewTopic", Method: "POST",
			Keeps: apierror.KeepsMemory, Path: path + "/preview", Right: "manage",
			Summary: "Preview what a topic change would delete", Example: api.Example{Body: `{"action":"purge"}`}}),
		jsonCall(unprotectTopic, api.Call{Name: "unprotectTopic", Method: "POST", Keeps: apierror.KeepsChange,
			Path: path + "/unprotect", Right: "manage", Summary: "Remove a topic's protection"}),
		jsonCall(purgeTopic, api.Call{Name: "purgeTopic", Method: "POST", Keeps: apierror.KeepsChange, Path: path + "/purge",
			Right:   "manage",
			Summary: "Delete a topic's records without removing the topic", Params: confirmParams,
			Example: api.Example{Path: "/v1/topics/payments/purge"}}),
		jsonCall(detachGroup, api.Call{Name: "detachGroup", Method: "DELETE", Keeps: apierror.KeepsChange,
			Path: path + "/groups/{group}", Right: "manage", Summary: "Stop a queue from retaining records for a group",
			Params: confirmParams}),
		jsonCall(deleteTopic, api.Call{Name: "deleteTopic", Method: "DELETE", Keeps: apierror.KeepsChange, Path: path,
			Right:   "manage",
			Summary: "Delete a topic and its records", Example: api.Example{Path: "/v1/topics/payments"},
			Params: confirmParams}),
	}
}

func askTopic(r *api.Request, m protocol.Message) (protocol.TopicInfo, error) {
	return ask(r, m, func(a *protocol.Topic) protocol.TopicInfo { return a.Info })
}

func listTopics(r *api.Request) (none page[protocol.TopicInfo], err error) {
	m := &protocol.TopicList{Pattern: r.Query("pattern"), After: protocol.AfterLinearizable}
	if m.Max, err = readPage(r, &m.From); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.Topics) page[protocol.TopicInfo] {
		return pageOf(r, a.Topics, a.More, func(last *protocol.TopicInfo) any { return last.Name })
	})
}

func getTopic(r *api.Request) (protocol.TopicInfo, error) {
	return askTopic(r, &protocol.TopicGet{Name: r.PathValue("topic"), After: protocol.AfterLinearizable})
}

func createTopic(r *api.Request, body settingsBody) (none protocol.TopicInfo, err error) {
	m := &protocol.TopicCreate{Name: r.PathValue("topic")}
	var given []string
	if m.Spec, given, err = readSettings[protocol.TopicInfo](body, setting.Topic); err != nil {
		return none, err
	}
	if m.IfNotExists, err = r.Bool("if_not_exists"); err != nil {
		return none, err
	}

	info, err := askTopic(r, m)
	if err != nil {
		return none, err
	}

	// The request cannot tell a declared false from an omitted setting, so that case is checked here.
	if err := setting.CheckDeclaredTopic(m.Name, &info.TopicSpec, &m.Spec, given); err != nil {
		return none, apierror.Rejected(protocol.CodeExists, err.Error())
	}
	return info, nil
}

// topicChange describes the body of alterTopic.
type topicChange struct{ protocol.TopicSpec }

func alterTopic(r *api.Request, body settingsBody) (none protocol.TopicInfo, err error) {
	m := &protocol.TopicAlter{Name: r.PathValue("topic"), Confirm: r.Query("confirm")}
	if m.Spec, m.Reset, err = readSettings[protocol.TopicInfo](body, setting.Topic); err != nil {
		return none, err
	}
	return askTopic(r, m)
}

func unprotectTopic(r *api.Request) (protocol.TopicInfo, error) {
	return askTopic(r, &protocol.TopicUnprotect{Name: r.PathValue("topic")})
}

func purgeTopic(r *api.Request) (protocol.TopicInfo, error) {
	return askTopic(r, &protocol.TopicPurge{Name: r.PathValue("topic"), Confirm: r.Query("confirm")})
}

func detachGroup(r *api.Request) (done, error) {
	return change(r, &protocol.TopicDetach{Name: r.PathValue("topic"), Group: r.PathValue("group"),
		Confirm: r.Query("confirm")})
}

func deleteTopic(r *api.Request) (done, error) {
	return change(r, &protocol.TopicDelete{Name: r.PathValue("topic"), Confirm: r.Query("confirm")})
}
