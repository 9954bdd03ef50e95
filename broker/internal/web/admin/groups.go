package admin

import (
	"cmp"

	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/internal/adminjson"
	"github.com/waxwing-mq/waxwing/protocol"
)

const groupPath = "/v1/groups/{group}"

func groupCalls() []api.Call {
	return []api.Call{
		jsonCall(listGroups, api.Call{Name: "listGroups", Method: "GET", Path: "/v1/groups", Right: api.Filtered,
			Summary: "List the groups that you may consume", Params: []api.Param{pageParam, limitParam}}),
		jsonCall(getGroup, api.Call{Name: "getGroup", Method: "GET", Path: groupPath, Right: "consume",
			Summary: "Show a group with its positions, lag and members"}),
		jsonBodyCall(createGroup, api.Call{Name: "createGroup", Method: "PUT", Path: groupPath, Right: "manage",
			Summary: "Create a group; repeating with the same settings succeeds",
			Example: api.Example{Path: "/v1/groups/shipping", Body: `{"topics":["orders"],"max_deliver":5}`}}),
		jsonBodyCall(alterGroup, api.Call{Name: "alterGroup", Method: "PATCH", Path: groupPath, Right: "manage",
			Summary: "Change settings of a group", Example: api.Example{Body: `{"ack_wait":"1m"}`}}),
		jsonCall(pauseGroup, api.Call{Name: "pauseGroup", Method: "POST", Path: groupPath + "/pause", Right: "manage",
			Summary: "Stop deliveries to a group"}),
		jsonCall(resumeGroup, api.Call{Name: "resumeGroup", Method: "POST", Path: groupPath + "/resume",
			Right: "manage", Summary: "Resume deliveries to a group"}),
		jsonBodyCall(resetGroup, api.Call{Name: "resetGroup", Method: "POST", Path: groupPath + "/reset", Right: "manage",
			Summary: "Move a group to another position", Example: api.Example{Body: `{"to":"-1h","dry_run":true}`}}),
		jsonCall(deleteGroup, api.Call{Name: "deleteGroup", Method: "DELETE", Path: groupPath, Right: "manage",
			Summary: "Delete a group and its positions", Example: api.Example{Path: "/v1/groups/shipping"}}),
	}
}

type group struct {
	Name      string `json:"name"`
	Kind      string `json:"kind" doc:"native or kafka. The ack floors of a Kafka group are its committed offsets."`
	CreatedBy string `json:"created_by"`
	Paused    bool   `json:"paused"`
	groupSettings
	Positions []adminjson.Position    `json:"positions,omitempty"`
	Lag       *adminjson.Lag          `json:"lag,omitempty"`
	Members   *adminjson.GroupMembers `json:"members,omitempty"`
}

func groupOf(i *protocol.GroupInfo) group {
	g := group{Name: i.Name, CreatedBy: i.CreatedBy, Paused: i.Paused, groupSettings: groupSettingsOf(&i.Spec),
		Kind: adminjson.GroupKind(i), Positions: adminjson.List(i.Positions, adminjson.PositionOf)}
	if i.Kafka {
		g.groupSettings = groupSettings{Topics: append([]string{}, i.Spec.Topics...)}
	}
	return g
}

func askGroup(r *api.Request, m protocol.Message) (group, error) {
	return ask(r, m, func(a *protocol.ConsumerGroup) group { return groupOf(&a.Info) })
}

func listGroups(r *api.Request) (none page[group], err error) {
	m := &protocol.GroupList{After: protocol.AfterLinearizable}
	if m.Max, err = readPage(r, &m.From); err != nil {
		return none, err
	}
	return ask(r, m, func(a *protocol.ConsumerGroups) page[group] {
		return pageOf(r, a.Groups, groupOf, a.More, func(last *protocol.GroupInfo) any { return last.Name })
	})
}

func getGroup(r *api.Request) (group, error) {
	m := &protocol.GroupGet{Name: r.PathValue("group"), After: protocol.AfterLinearizable}
	return ask(r, m, func(a *protocol.ConsumerGroup) group {
		g := groupOf(&a.Info)
		g.Lag = adminjson.LagOf(&a.Info)
		if l := &a.Leases; l.Known {
			g.Members = adminjson.GroupMembersOf(l.InFlight, l.Count, l.Members)
		}
		return g
	})
}

type newGroup struct {
	groupSettings
	From string `json:"from,omitempty" doc:"earliest (default), latest, an offset, -1h or a time."`
}

func createGroup(r *api.Request, g *newGroup) (none group, err error) {
	m := &protocol.GroupCreate{Name: r.PathValue("group")}
	if m.Spec, err = g.spec(); err != nil {
		return none, err
	}
	if m.Start, m.Value, err = parsePosition("from", cmp.Or(g.From, "earliest")); err != nil {
		return none, err
	}
	return askGroup(r, m)
}

func alterGroup(r *api.Request, c *groupChange) (group, error) {
	m := &protocol.GroupAlter{Name: r.PathValue("group")}
	if m.Spec, m.Mask = c.changes(); m.Mask == 0 {
		return group{}, errNoChange
	}
	return askGroup(r, m)
}

func pauseGroup(r *api.Request) (group, error) {
	return askGroup(r, &protocol.GroupPause{Name: r.PathValue("group"), Paused: true})
}

func resumeGroup(r *api.Request) (group, error) {
	return askGroup(r, &protocol.GroupPause{Name: r.PathValue("group")})
}

func deleteGroup(r *api.Request) (done, error) {
	return change(r, &protocol.GroupDelete{Name: r.PathValue("group")})
}

type groupReset struct {
	To        string  `json:"to" doc:"earliest, latest, an offset, -1h or a time."`
	Topic     string  `json:"topic,omitempty" doc:"Only this topic."`
	Partition *uint32 `json:"partition,omitempty" doc:"Only this partition."`
	DryRun    bool    `json:"dry_run,omitempty" doc:"Only return the plan."`
}

type resetPlan struct {
	Moves []adminjson.Move `json:"moves"`
}

func resetGroup(r *api.Request, to *groupReset) (none resetPlan, err error) {
	m := &protocol.GroupReset{Name: r.PathValue("group"), Topic: to.Topic, Dry: true}
	if m.Start, m.Value, err = parsePosition("to", to.To); err != nil {
		return none, err
	}
	if to.Partition != nil {
		m.HasPartition, m.Partition = true, *to.Partition
	}
	plan, err := mux.Call[*protocol.GroupPlan](r.Context(), r.Session, m)
	if err == nil && !to.DryRun {
		m.Dry, m.Resets = false, plan.Resets
		plan, err = mux.Call[*protocol.GroupPlan](r.Context(), r.Session, m)
	}
	if err != nil {
		return none, err
	}
	return resetPlan{adminjson.List(plan.Moves, adminjson.MoveOf)}, nil
}
