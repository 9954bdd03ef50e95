package page

import (
	"cmp"
	"net/url"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/internal/web/records"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/position"
	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// formPage is a form that changes something. After an error it is shown again with the user's input.
type formPage struct {
	Name    string // of the topic or group
	Form    url.Values
	Problem *problem
	Plan    *resetPlan // the reset that awaits confirmation, if any
}

func emptyForm(req *pageRequest) (any, error) { return req.formPage(nil), nil }

func (req *pageRequest) formPage(err error) *formPage {
	p := &formPage{Name: cmp.Or(req.Query("topic"), req.Query("group")), Form: req.form}
	if err != nil {
		p.Problem = problemOf(err)
		req.status = p.Problem.status
	}
	return p
}

// text returns a field with the line ends that the user has seen. Browsers send CRLF.
func (req *pageRequest) text(field string) string {
	return strings.ReplaceAll(req.form.Get(field), "\r\n", "\n")
}

func createTopic(req *pageRequest) (any, error) {
	m := &protocol.TopicCreate{Name: strings.TrimSpace(req.form.Get("name"))}
	for s := range setting.Topic.Values(&m.Spec) {
		if err := s.Set(strings.TrimSpace(req.form.Get(s.Name))); err != nil {
			return req.formPage(apierror.Invalid("%s: %v", s.Name, err)), nil
		}
	}

	answer, err := call[*protocol.Topic](req, m)
	if err == nil && !answer.Created {
		err = apierror.New(protocol.CodeExists, "topic "+m.Name+" exists already; choose another name")
	}
	if err != nil {
		return req.formPage(err), nil
	}
	return redirect(link("topic", "name", m.Name)), nil
}

func publish(req *pageRequest) (any, error) {
	name := req.Query("topic")
	r := &batch.Record{Body: append([]byte{}, req.text("body")...)} // never nil, which would be a tombstone
	if key := req.form.Get("key"); key != "" {
		r.Key = []byte(key)
	}

	for line := range strings.FieldsFuncSeq(req.text("headers"), func(c rune) bool { return c == '\n' }) {
		header, value, ok := strings.Cut(line, "=")
		if most := req.caller.Limits.Headers(); !ok || len(r.Headers) == most {
			return req.formPage(apierror.Invalid("header %.40q: write up to %d lines of NAME=VALUE", line, most)), nil
		}
		r.Headers = append(r.Headers, batch.Header{Name: header, Value: []byte(value)})
	}

	partition, offset, err := records.Publish(req.Request, topic.Name(name), r)
	if err != nil {
		return req.formPage(err), nil
	}
	return redirect(link("topic", "name", name, "published", formatPosition(int64(partition), offset))), nil
}

func pauseGroup(req *pageRequest) (any, error) {
	paused, err := strconv.ParseBool(req.form.Get("paused"))
	if err != nil {
		return nil, apierror.Invalid("paused must be true or false")
	}
	_, err = call[*protocol.ConsumerGroup](req, &protocol.GroupPause{Name: req.Query("group"), Paused: paused})
	return req.backToGroup(), err
}

// resetPlan is what a reset would do.
type resetPlan struct {
	*protocol.GroupPlan
	Skipped int64
}

// resetGroup resets a group in two steps. The first POST is a dry run, and shows the plan. The second confirms the plan
// by sending back its count of resets and its token, and applies it.
func resetGroup(req *pageRequest) (any, error) {
	m := &protocol.GroupReset{Name: req.Query("group"), Dry: !req.form.Has("resets"), Confirm: req.form.Get("confirm")}
	var err error
	if m.Start, m.Value, err = position.Parse(strings.TrimSpace(req.form.Get("to"))); err != nil {
		return req.formPage(apierror.Invalid("%.200s", err)), nil
	}
	if m.Resets, err = strconv.ParseUint(req.form.Get("resets"), 10, 64); err != nil && !m.Dry {
		return nil, apierror.Invalid("the form does not say which plan it confirms; open it again")
	}

	answer, err := call[*protocol.GroupPlan](req, m)
	switch {
	case err != nil:
		return req.formPage(err), nil
	case !m.Dry && answer.Partial:
		return req.backToGroup("done", "reset-visible"), nil
	case !m.Dry:
		return req.backToGroup("done", "reset"), nil
	}

	p := req.formPage(nil)
	p.Plan = &resetPlan{GroupPlan: answer}
	for _, move := range answer.Moves {
		p.Plan.Skipped += move.Skipped
	}
	return p, nil
}

// backToGroup redirects to the page of the group that the caller has changed. pairs are further names and values for
// the query.
func (req *pageRequest) backToGroup(pairs ...any) redirect {
	// A caller may manage a group without the right to see its page. That refusal would look as if the change had failed.
	if req.lacksOn(session.DescribingGroup, req.Query("group")) != nil {
		return "groups"
	}
	return redirect(link("group", append(pairs, "name", req.Query("group"))...))
}
