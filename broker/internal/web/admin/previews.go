package admin

import (
	"cmp"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

// confirmParams are those of a change that has a preview.
var confirmParams = []api.Param{
	{Name: "confirm", NotEmpty: true, Doc: "The confirm value from a preview. The change deletes no more than the " +
		"preview showed."},
}

// topicPreview describes the body of previewTopic.
type topicPreview struct {
	Action string `json:"action" enum:"delete,purge,alter,detach"`
	Group  string `json:"group,omitempty" doc:"For detach."`
	protocol.TopicSpec
}

// groupPreview describes the body of previewGroup.
type groupPreview struct {
	Action string `json:"action" enum:"delete,alter"`
	protocol.GroupSpec
}

type preview struct {
	Lines   []string `json:"lines" doc:"A readable summary of what is deleted and kept."`
	Deletes bool     `json:"deletes" doc:"The change may delete stored records immediately."`
	Confirm string   `json:"confirm" doc:"The value for the change's confirm parameter."`
}

func askPreview(r *api.Request, m protocol.Message) (preview, error) {
	return ask(r, m, func(a *protocol.TopicLoss) preview { return preview{a.Lines, a.Deletes, a.Confirm} })
}

func previewTopic(r *api.Request, body settingsBody) (none preview, err error) {
	m := &protocol.TopicPreview{Name: r.PathValue("topic")}
	var action string
	if err := cmp.Or(body.take("action", &action), body.take("group", &m.Detach)); err != nil {
		return none, err
	}

	m.Purge = action == "purge"
	m.Alter = action == "alter"
	switch {
	case !m.Purge && !m.Alter && action != "delete" && action != "detach":
		return none, apierror.Invalid("action must be delete, purge, alter or detach")
	case (action == "detach") != (m.Detach != ""):
		return none, apierror.Invalid("the action detach needs a group, and the other actions take none")
	case !m.Alter && len(body) > 0:
		return none, errSettingsWithoutAlter
	}

	if m.Spec, m.Reset, err = readSettings[protocol.TopicInfo](body, setting.Topic); err != nil {
		return none, err
	}
	return askPreview(r, m)
}

var errSettingsWithoutAlter = apierror.Invalid("only the action alter takes further fields")

func previewGroup(r *api.Request, body settingsBody) (none preview, err error) {
	var action string
	if err := body.take("action", &action); err != nil {
		return none, err
	}

	m := &protocol.GroupPreview{Name: r.PathValue("group"), Alter: action == "alter"}
	switch {
	case !m.Alter && action != "delete":
		return none, apierror.Invalid("action must be delete or alter")
	case !m.Alter && len(body) > 0:
		return none, errSettingsWithoutAlter
	}

	if m.Spec, m.Reset, err = readSettings[protocol.GroupInfo](body, setting.Group); err != nil {
		return none, err
	}
	return askPreview(r, m)
}
