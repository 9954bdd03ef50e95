package page

import (
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/protocol"
)

// deletePage asks before a topic is removed or purged.
type deletePage struct {
	*formPage
	*protocol.TopicLoss
	Op string // "remove" or "purge"
}

func loadDelete(req *pageRequest) (any, error) { return newDeletePage(req, nil) }

// newDeletePage shows what would be deleted. mistake is what was wrong with the last form, or nil.
func newDeletePage(req *pageRequest, mistake error) (any, error) {
	op := req.Query("op")
	if op != "remove" && op != "purge" {
		return nil, apierror.Invalid("op must be remove or purge")
	}

	loss, err := call[*protocol.TopicLoss](req, &protocol.TopicPreview{Name: req.Query("topic"), Purge: op == "purge"})
	if err != nil {
		return nil, err
	}

	return &deletePage{formPage: req.formPage(mistake), TopicLoss: loss, Op: op}, nil
}

// submitDelete removes or purges a topic. The form has the topic's incarnation and the token of its preview, so a page
// that was left open takes no more than it shows.
func submitDelete(req *pageRequest) (any, error) {
	name := req.Query("topic")
	if strings.TrimSpace(req.form.Get("name")) != name {
		return newDeletePage(req, apierror.Invalid("nothing was deleted; to confirm, type %s", name))
	}

	incarnation, err := strconv.ParseUint(req.form.Get("incarnation"), 10, 64)
	if err != nil || incarnation == 0 {
		return nil, apierror.Invalid("the form does not say which topic it confirms; open it again")
	}

	token := req.form.Get("confirm")
	switch req.Query("op") {
	case "remove":
		_, err = call[*protocol.OK](req, &protocol.TopicDelete{Name: name, Incarnation: incarnation, Confirm: token})
		if fail := apierror.As(err); fail != nil && fail.Code() == protocol.CodeConflict {
			return newDeletePage(req, err)
		}
		return redirect("topics?done=removed"), err
	case "purge":
		_, err = call[*protocol.Topic](req, &protocol.TopicPurge{Name: name, Incarnation: incarnation, Confirm: token})
		return redirect(link("topic", "name", name, "done", "emptied")), err
	}

	return nil, apierror.Invalid("op must be remove or purge")
}
