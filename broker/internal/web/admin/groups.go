package admin

import (
	"cmp"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/position"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

const groupPath = "/v1/groups/{group}"

func groupCalls() []api.Call {
	return []api.Call{
		jsonCall(listGroups, api.Call{Name: "listGroups", Method: "GET", Keeps: apierror.KeepsMemory, Path: "/v1/groups",
			Right:   api.Filtered,
			Summary: "List the groups that you may describe or consume", Params: []api.Param{pageParam, limitParam,
				{Name: "lag", Type: api.Boolean, Doc: "Also show lag, members and dead records."}}}),
		jsonCall(getGroup, api.Call{Name: "getGroup", Method: "GET", Keeps: apierror.KeepsMemory, Path: groupPath,
			Right:   "describe",
			Summary: "Show a group with its positions, lag and members"}),
		settingsCall(createGroup, newGroup{}, api.Call{Name: "createGroup", Method: "PUT", Keeps: apierror.KeepsChange,
			Path:  groupPath,
			Right: "manage", Summary: "Create a group; repeating with the same settings succeeds",
			Example: api.Example{Path: "/v1/groups/shipping", Body: `{"topics":["orders"],"max_deliver":5}`}}),
		settingsCall(alterGroup, groupChange{}, api.Call{Name: "alterGroup", Method: "PATCH", Keeps: apierror.KeepsChange,
			Path:  groupPath,
			Right: "manage", Summary: "Change a group's settings", Example: api.Example{Body: `{"ack_wait":"1m"}`},
			Params: confirmParams}),
		settingsCall(previewGroup, groupPreview{}, api.Call{Name: "previewGroup", Method: "POST",
			Keeps: apierror.KeepsMemory, Path: groupPath + "/preview", Right: "describe or consume or manage or admin",
			Summary: "Preview what a group change would delete", Example: api.Example{Body: `{"action":"delete"}`}}),
		jsonCall(pauseGroup, api.Call{Name: "pauseGroup", Method: "POST", Keeps: apierror.KeepsChange,
			Path: groupPath + "/pause", Right: "manage",
			Summary: "Stop deliveries to a group"}),
		jsonCall(resumeGroup, api.Call{Name: "resumeGroup", Method: "POST", Keeps: apierror.KeepsChange,
			Path:  groupPath + "/resume",
			Right: "manage", Summary: "Resume deliveries to a group"}),
		jsonBodyCall(resetGroup, api.Call{Name: "resetGroup", Method: "POST", Keeps: apierror.KeepsChange,
			Path: groupPath + "/reset", Right: "manage",
			Summary: "Move a group to another position", Example: api.Example{Body: `{"to":"-1h","dry_run":true}`}}),
		jsonCall(deleteGroup, api.Call{Name: "deleteGroup", Method: "DELETE", Keeps: apierror.KeepsChange, Path: groupPath,
			Right:   "manage",
			Summary: "Delete a group and its positions", Example: api.Example{Path: "/v1/groups/shipping"},
			Params: confirmParams}),
	}
}

func askGroup(r *api.Request, m protocol.Message) (protocol.GroupInfo, error) {
	return ask(r, m, func(a *protocol.ConsumerGroup) protocol.GroupInfo { return a.Info })
}

func listGroups(r *api.Request) (none page[protocol.GroupInfo], err error) {
	m := &protocol.GroupList{After: protocol.AfterLinearizable}
	if m.Max, err = readPage(r, &m.From); err != nil {
		return none, err
	}
	if m.Lag, err = r.Bool("lag"); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.ConsumerGroups) page[protocol.GroupInfo] {
		return pageOf(r, a.Groups, a.More, func(last *protocol.GroupInfo) any { return last.Name })
	})
}

func getGroup(r *api.Request) (protocol.GroupInfo, error) {
	return askGroup(r, &protocol.GroupGet{Name: r.PathValue("group"), After: protocol.AfterLinearizable})
}

// groupChange describes the body of alterGroup.
type groupChange struct {
	protocol.GroupSpec
	Paused *bool `json:"paused,omitempty" doc:"Pause or resume the group afterward."`
}

// newGroup describes the body of createGroup.
type newGroup struct {
	groupChange
	From string `json:"from,omitempty" doc:"earliest (default), latest, an offset, -1h or a time."`
}

// readGroup returns the group settings in a body, and the names of the settings that the body mentions.
func readGroup(body settingsBody) (c groupChange, names []string, err error) {
	kind := protocol.GroupNative
	if err := cmp.Or(body.take("paused", &c.Paused), body.take("kind", &kind)); err != nil {
		return c, nil, err
	}
	if kind != protocol.GroupNative {
		return c, nil, apierror.Invalid("kind must be native; Kafka clients create their groups by themselves")
	}
	c.GroupSpec, names, err = readSettings[protocol.GroupInfo](body, setting.Group)
	return c, names, err
}

// send sends a request, and then pauses or resumes the group if the body says so.
func (c *groupChange) send(r *api.Request, m protocol.Message) (protocol.GroupInfo, error) {
	g, err := askGroup(r, m)
	if err != nil || c.Paused == nil || *c.Paused == g.Paused {
		return g, err
	}
	return askGroup(r, &protocol.GroupPause{Name: g.Name, Paused: *c.Paused})
}

func createGroup(r *api.Request, body settingsBody) (none protocol.GroupInfo, err error) {
	var g newGroup
	if err := body.take("from", &g.From); err != nil {
		return none, err
	}
	if g.groupChange, _, err = readGroup(body); err != nil {
		return none, err
	}

	m := &protocol.GroupCreate{Name: r.PathValue("group"), Spec: g.GroupSpec}
	if m.Start, m.Value, err = parsePosition("from", cmp.Or(g.From, "earliest")); err != nil {
		return none, err
	}
	return g.send(r, m)
}

func alterGroup(r *api.Request, body settingsBody) (protocol.GroupInfo, error) {
	c, names, err := readGroup(body)
	switch {
	case err != nil:
		return protocol.GroupInfo{}, err
	case len(names) == 0 && c.Paused != nil:
		return askGroup(r, &protocol.GroupPause{Name: r.PathValue("group"), Paused: *c.Paused})
	}
	return c.send(r, &protocol.GroupAlter{Name: r.PathValue("group"), Spec: c.GroupSpec, Reset: names,
		Confirm: r.Query("confirm")})
}

func pauseGroup(r *api.Request) (protocol.GroupInfo, error) {
	return askGroup(r, &protocol.GroupPause{Name: r.PathValue("group"), Paused: true})
}

func resumeGroup(r *api.Request) (protocol.GroupInfo, error) {
	return askGroup(r, &protocol.GroupPause{Name: r.PathValue("group")})
}

func deleteGroup(r *api.Request) (done, error) {
	return change(r, &protocol.GroupDelete{Name: r.PathValue("group"), Confirm: r.Query("confirm")})
}

type groupReset struct {
	To        string  `json:"to" doc:"earliest, latest, an offset, -1h or a time."`
	Topic     string  `json:"topic,omitempty" doc:"Only this topic."`
	Partition *uint32 `json:"partition,omitempty" doc:"Only this partition."`
	DryRun    bool    `json:"dry_run,omitempty" doc:"Only return the plan."`
	Confirm   *string `json:"confirm,omitempty" doc:"From a dry run. The group moves to the positions in that plan."`
}

type resetPlan struct {
	Moves   []protocol.GroupMove `json:"moves"`
	Partial bool                 `json:"partial,omitempty" doc:"Topics that you may not see are not reset."`
	Lines   []string             `json:"lines,omitempty" doc:"After a dry run: a readable summary of the reset."`
	Confirm string               `json:"confirm,omitempty" doc:"After a dry run: the value for the reset's confirm field."`
}

// resetGroup moves a group to another position, or only returns the plan for that.
func resetGroup(r *api.Request, to *groupReset) (none resetPlan, err error) {
	m := &protocol.GroupReset{Name: r.PathValue("group"), Topic: to.Topic, Dry: true}
	if to.Confirm != nil {
		m.Confirm = *to.Confirm
		if m.Confirm == "" {
			return none, apierror.Invalid("confirm is empty; give it a value, or omit it")
		}
	}
	if m.Start, m.Value, err = parsePosition("to", to.To); err != nil {
		return none, err
	}
	if to.Partition != nil {
		m.HasPartition, m.Partition = true, *to.Partition
	}

	// A reset must quote the group's count of resets from a plan, so there is always a dry run first.
	plan, err := askUnconverted[*protocol.GroupPlan](r, m)
	if err == nil && !to.DryRun {
		m.Dry = false
		m.Resets = plan.Resets
		plan, err = askUnconverted[*protocol.GroupPlan](r, m)
	}

	if err != nil {
		return none, err
	}
	return resetPlan{plan.Moves, plan.Partial, plan.Lines, plan.Confirm}, nil
}

// parsePosition reads the field of a body that says where a group starts.
func parsePosition(field, text string) (protocol.StartKind, int64, error) {
	kind, value, err := position.Parse(text)
	if err != nil {
		return 0, 0, apierror.Invalid("%s %.64q: %.200s", field, text, err)
	}
	return kind, value, nil
}
