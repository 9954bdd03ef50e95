package page

import (
	"cmp"
	"crypto/rand"
	"net/url"
	"slices"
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

// doneMessages report an action on the page that follows it. The URL has only the key, so that no link can make a page
// show a text of its own.
var doneMessages = map[string]string{
	"created":       "The topic was created.",
	"removed":       "The topic was removed.",
	"emptied":       "The topic was purged.",
	"paused":        "The group is paused.",
	"resumed":       "The group was resumed.",
	"reset":         "The group was reset.",
	"reset-visible": "The group was reset only in the topics that you may see.",
	"applied":       "The policy was applied.",
	"replay":        "The dead records were replayed.",
	"purge":         "The dead records were purged.",
	"retry":         "The retry is due now.",
	"set-aside":     "Set aside. A replay of the group's dead records brings it back.",
}

// formPage is a form that changes something. After an error it is shown again with the user's input.
type formPage struct {
	Name    string // of the topic or group
	Form    url.Values
	Problem *problem
	Plan    *resetPlan // the reset that awaits confirmation, if any
}

// Nonce identifies one publish, so that a form that is sent twice stores one record.
func (p *formPage) Nonce() string { return cmp.Or(p.Form.Get("nonce"), rand.Text()) }

// HeaderRows returns the names and values of the headers that were typed, followed by empty rows.
func (p *formPage) HeaderRows() [][2]string {
	return append(typedHeaders(p.Form), [2]string{}, [2]string{})
}

// typedHeaders returns the rows of the publish form that are not empty.
func typedHeaders(form url.Values) (rows [][2]string) {
	names, values := form["header_name"], form["header_value"]
	for i := range min(len(names), len(values), headersMax+1) {
		name := strings.TrimSuffix(strings.TrimSpace(names[i]), ":") // A record's page shows the name with a colon.
		rows = append(rows, [2]string{name, strings.TrimSpace(values[i])})
	}
	return slices.DeleteFunc(rows, func(row [2]string) bool { return row == [2]string{} })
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
	return redirect(link("topic", "name", m.Name, "done", "created")), nil
}

func publish(req *pageRequest) (any, error) {
	name := req.Query("topic")
	r := &batch.Record{Body: append([]byte{}, req.text("body")...)} // never nil, which would be a tombstone
	if key := req.form.Get("key"); key != "" {
		r.Key = []byte(key)
	}

	if len(req.form["header_name"]) > headersMax {
		return req.formPage(apierror.Invalid("this form takes %d headers; use waxwing pub for more", headersMax)), nil
	}
	for _, row := range typedHeaders(req.form) {
		if row[0] == "" {
			return req.formPage(apierror.Invalid("the header with the value %.40q needs a name", row[1])), nil
		}
		r.Headers = append(r.Headers, batch.Header{Name: row[0], Value: []byte(row[1])})
	}

	if req.form.Has("more") { // The button only asks for more rows.
		return req.formPage(nil), nil
	}

	partition, offset, err := records.Publish(req.Request, topic.Name(name), r, req.form.Get("nonce"))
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
	if paused {
		return req.backToGroup("paused"), err
	}
	return req.backToGroup("resumed"), err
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
		return req.backToGroup("reset-visible"), nil
	case !m.Dry:
		return req.backToGroup("reset"), nil
	}

	p := req.formPage(nil)
	p.Plan = &resetPlan{GroupPlan: answer}
	for _, move := range answer.Moves {
		p.Plan.Skipped += move.Skipped
	}
	return p, nil
}

// backToGroup redirects to the page of the group that the caller has changed. done is a key of doneMessages, and
// pairs are further names and values for the query.
func (req *pageRequest) backToGroup(done string, pairs ...any) redirect {
	// A caller may manage a group without the right to see its page. That refusal would look as if the change had failed.
	if req.lacksOn(session.DescribingGroup, req.Query("group")) != nil {
		return redirect(link("groups", "done", done))
	}
	return redirect(link("group", append(pairs, "name", req.Query("group"), "done", done)...))
}
