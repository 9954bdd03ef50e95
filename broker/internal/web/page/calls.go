package page

import (
	"net/http"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
)

const mediaForm = "application/x-www-form-urlencoded"

// route is one page.
type route struct {
	template string
	section  string // the entry of the navigation that the page belongs to
	right    string // without it the whole page is refused
	params   string // the names of the query parameters, separated by spaces
	example  string // an example URL, which also defines the page's path
	form     string // an example body; a route that has one is a POST
	load     func(*pageRequest) (any, error)
}

var routes = []route{
	{"overview", "Overview", api.Filtered, "", "/", "", loadOverview},
	{"topics", "Topics", api.Filtered, "q after", "/topics", "", loadTopics},
	{"topic", "Topics", "describe", "name from before found seen published " + searchFields, "/topic?name=orders", "",
		loadTopic},
	{"newtopic", "Topics", api.Filtered, "", "/new-topic", "", emptyForm},
	{"newtopic", "Topics", api.Filtered, "", "/new-topic", "name=payments", createTopic},
	{"publish", "Topics", "publish", "topic", "/publish?topic=orders", "", emptyForm},
	{"publish", "Topics", "publish", "topic", "/publish?topic=orders", "body=hello", publish},
	{"delete", "Topics", "manage", "topic op", "/delete?topic=orders&op=remove", "", loadDelete},
	{"delete", "Topics", "manage", "topic op", "/delete?topic=orders&op=remove", "name=orders", submitDelete},
	{"record", "Topics", "describe", "topic partition offset as", "/record?topic=orders&offset=0", "", loadRecord},
	{"groups", "Groups", api.Filtered, "q trouble sort skip", "/groups", "", loadGroups},
	{"group", "Groups", "describe", "name at count readable", "/group?name=billing", "", loadGroup},
	{"group", "Groups", "manage", "group", "/pause?group=billing", "paused=false", pauseGroup},
	{"group", "Groups", "manage", "group", "/change?group=billing", "op=retry&all=", changeRecords},
	{"reset", "Groups", "manage", "group", "/reset?group=billing", "", emptyForm},
	{"reset", "Groups", "manage", "group", "/reset?group=billing", "to=earliest", resetGroup},
	{"record", "Groups", "consume", "group at as", "/dead-letter?group=billing&at=1.0", "", loadDeadLetter},
	{"confirm", "Groups", "consume", "group op at", "/confirm?group=billing&op=replay", "", loadConfirm},
	{"confirm", "Groups", "manage", "group op", "/confirm?group=billing&op=replay", "items=1.0.0.0", settleDead},
	{"clients", "Clients", api.Filtered, "q", "/clients", "", loadClients},
	{"policy", "Policy", api.Filtered, "identity verb resource", "/policy", "", loadPolicy},
	{"draft", "Policy", "admin", "", "/draft", "", newDraft},
	{"draft", "Policy", "admin", "", "/draft", "version=1&document=", submitDraft},
}

// Calls returns the pages and their files.
func Calls() []api.Call {
	calls := []api.Call{{Name: "page file", Method: http.MethodGet, Keeps: apierror.KeepsMemory, Path: "/static/{file}",
		Right:    api.Anybody,
		NoQuorum: true, Example: api.Example{Path: "/static/page.css"}, Handle: serveFile}}
	for _, r := range routes {
		calls = append(calls, r.call())
	}
	return calls
}

// call converts the route to a row of the table of calls.
func (r route) call() api.Call {
	// Without a quorum, a page explains that in HTML: see pageRequest.load.
	c := api.Call{Method: http.MethodGet, Right: r.right, NoQuorum: true, Example: api.Example{Path: r.example},
		Keeps: apierror.KeepsMemory, Handle: r.serve, Refuse: r.refuse}
	c.Path, _, _ = strings.Cut(r.example, "?")
	if c.Path == "/" {
		c.Path = "/{$}" // "/" alone would match every path
	}

	if r.form == "" {
		c.Params = []api.Param{{Name: "done"}} // Any page can be the one that reports an action.
	} else {
		c.Method = http.MethodPost
		c.Body = api.Content{mediaForm: nil}
		c.Keeps = apierror.KeepsChange | apierror.KeepsDisk
		c.Example.ContentType = mediaForm
		c.Example.Body = r.form
	}

	for name := range strings.FieldsSeq(r.params) {
		c.Params = append(c.Params, api.Param{Name: name})
	}

	c.Name = "page " + c.Method + " " + c.Path
	return c
}
