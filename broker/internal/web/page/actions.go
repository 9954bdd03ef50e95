package page

import (
	"cmp"
	"net/url"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/internal/web/records"
	"github.com/waxwing-mq/waxwing/internal/position"
	"github.com/waxwing-mq/waxwing/internal/setting"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// formPage is a form that changes something. After an error it comes back with what was typed.
type formPage struct {
	Name    string // of the topic or group
	Form    url.Values
	Problem *problem
	Plan    *resetPlan // nil = there is no reset to confirm
}

func emptyForm(v *visit) (any, error) { return v.formPage(nil), nil }

func (v *visit) formPage(err error) *formPage {
	p := &formPage{Name: cmp.Or(v.Query("topic"), v.Query("group")), Form: v.form}
	if err != nil {
		p.Problem = problemOf(err)
		v.status = p.Problem.status
	}
	return p
}

// text returns a field with the line ends that the user has seen. Browsers send CRLF.
func (v *visit) text(field string) string { return strings.ReplaceAll(v.form.Get(field), "\r\n", "\n") }

func createTopic(v *visit) (any, error) {
	m := &protocol.TopicCreate{Name: strings.TrimSpace(v.form.Get("name"))}
	for s := range setting.Topic.Values(&m.Spec) {
		if err := s.Set(strings.TrimSpace(v.form.Get(s.Name))); err != nil {
			return v.formPage(apierror.Invalid("%s: %v", s.Name, err)), nil
		}
	}

	answer, err := call[*protocol.Topic](v, m)
	if err == nil && !answer.Created {
		err = apierror.New(protocol.CodeExists, "topic "+m.Name+" exists already; choose another name")
	}
	if err != nil {
		return v.formPage(err), nil
	}
	return redirect(link("topic", "name", m.Name)), nil
}

func publish(v *visit) (any, error) {
	// nil would be a tombstone
	name := v.Query("topic")
	r := &batch.Record{Body: append([]byte{}, v.text("body")...)}
	if key := v.form.Get("key"); key != "" {
		r.Key = []byte(key)
	}

	for line := range strings.FieldsFuncSeq(v.text("headers"), func(c rune) bool { return c == '\n' }) {
		header, value, ok := strings.Cut(line, "=")
		if most := v.caller.Limits.Headers(); !ok || len(r.Headers) == most {
			return v.formPage(apierror.Invalid("header %.40q: write up to %d lines of NAME=VALUE", line, most)), nil
		}
		r.Headers = append(r.Headers, batch.Header{Name: header, Value: []byte(value)})
	}

	partition, offset, err := records.Publish(v.Request, topic.Name(name), r)
	if err != nil {
		return v.formPage(err), nil
	}
	return redirect(link("topic", "name", name, "published", formatPosition(int64(partition), offset))), nil
}

func pauseGroup(v *visit) (any, error) {
	paused, err := strconv.ParseBool(v.form.Get("paused"))
	if err != nil {
		return nil, apierror.Invalid("paused must be true or false")
	}
	_, err = call[*protocol.ConsumerGroup](v, &protocol.GroupPause{Name: v.Query("group"), Paused: paused})
	return v.backToGroup(), err
}

// resetPlan is what a reset would do.
type resetPlan struct {
	Resets         uint64
	Again, Skipped int64
}

// resetGroup shows the plan of a reset. It applies one only if the form has the count of resets from that plan.
func resetGroup(v *visit) (any, error) {
	m := &protocol.GroupReset{Name: v.Query("group"), Dry: !v.form.Has("resets")}
	var err error
	if m.Start, m.Value, err = position.Parse(strings.TrimSpace(v.form.Get("to"))); err != nil {
		return v.formPage(apierror.Invalid("%.200s", err)), nil
	}
	if m.Resets, err = strconv.ParseUint(v.form.Get("resets"), 10, 64); err != nil && !m.Dry {
		return nil, apierror.Invalid("the form does not say which plan it confirms")
	}

	answer, err := call[*protocol.GroupPlan](v, m)
	switch {
	case err != nil:
		return v.formPage(err), nil
	case !m.Dry:
		return v.backToGroup("done", "reset"), nil
	}

	p := v.formPage(nil)
	p.Plan = &resetPlan{Resets: answer.Resets}
	for _, move := range answer.Moves {
		p.Plan.Again += move.Again
		p.Plan.Skipped += move.Skipped
	}
	return p, nil
}

// backToGroup leads to the page of the group that the caller has changed, with more names and values of its query.
func (v *visit) backToGroup(pairs ...any) redirect {
	if v.lacksOn(session.DescribingGroup, v.Query("group")) != nil { // the group's page would look like a refusal
		return "groups"
	}
	return redirect(link("group", append(pairs, "name", v.Query("group"))...))
}
