package web_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/broker/internal/web/take"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// takeFixture is a group with a topic of the same name.
type takeFixture struct {
	*testing.T
	cluster *brokertest.Cluster
	native  *client.Client
	user    *webtest.Client
	name    string
}

func TestTakeAndSettle(t *testing.T) {
	c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true})
	native := c.Native("orders")
	for name, test := range map[string]func(takeFixture){"actions": testActions, "bad-requests": testBadRequests,
		"cancelled": testCancelled, "last-error": testLastError} {
		t.Run(name, func(t *testing.T) {
			f := takeFixture{t, c, native, webtest.Dial(t, c.Nodes["n1"], "user"), name}
			f.create(name+"-dead", "")
			f.create(name, name+"-dead")
			test(f)
		})
	}
}

func (f takeFixture) create(name, deadLetter string) {
	if _, err := f.native.Topics().Create(f.Context(), name, client.TopicSpec{}); err != nil {
		f.Fatal(err)
	}
	spec := client.GroupSpec{Topics: []string{name}, AckWait: time.Hour, Backoff: []time.Duration{time.Hour},
		DeadLetter: deadLetter}
	if _, err := f.native.Groups().Create(f.Context(), name, spec, client.Start{}); err != nil {
		f.Fatal(err)
	}
}

func (f takeFixture) publish(bodies ...string) {
	for _, body := range bodies {
		if _, err := f.native.Publish(f.Context(), f.name, client.Record{Body: []byte(body)}); err != nil {
			f.Fatal(err)
		}
	}
}

func (f takeFixture) post(call, body string) webtest.Response {
	return f.user.Do(http.MethodPost, "/v1/groups/"+f.name+"/"+call, body, "Content-Type", api.MediaJSON)
}

// take expects records as "body/attempt".
func (f takeFixture) take(query string, want ...string) []take.Delivery {
	f.Helper()
	var answer take.Taken
	f.post("take"+query, "").Want(http.StatusOK).Decode(&answer)
	var got []string
	for _, d := range answer.Records {
		got = append(got, fmt.Sprintf("%s%x/%d", d.Body, d.BodyBase64, d.Attempt))
	}
	if !slices.Equal(got, want) {
		f.Fatalf("took %v, want %v", got, want)
	}
	return answer.Records
}

// settle expects results as "outcome" or "outcome:code".
func (f takeFixture) settle(want string, list ...take.Settlement) {
	f.Helper()
	body, _ := json.Marshal(take.Settlements{Leases: list})
	var answer take.Settled
	status := http.StatusOK
	if strings.Contains(want, ":") { // Only a failure has a code.
		status = http.StatusUnprocessableEntity
	}
	f.post("settle", string(body)).Want(status).Decode(&answer)
	var got []string

	for _, r := range answer.Results {
		if r.Error != nil {
			r.Outcome += ":" + r.Error.Code
		}
		got = append(got, r.Outcome)
	}

	if strings.Join(got, " ") != want {
		f.Fatalf("settled %v, want %v", got, want)
	}
}

func testLastError(f takeFixture) {
	f.user.Do(http.MethodPatch, "/v1/groups/"+f.name, `{"max_deliver":2}`).Want(http.StatusOK)
	f.publish("a")
	for _, attempt := range []string{"a/1", "a/2"} {
		lease := f.take("?wait=1m", attempt)[0].Lease
		f.settle("done", take.Settlement{Lease: lease, Action: "nack", Delay: "0s", Reason: "error in " + attempt})
	}
	f.user.Do(http.MethodGet, "/v1/groups/"+f.name+"/dead-letters", "").
		Want(http.StatusOK, `"reason":"delivered too often: error in a/2"`)
}

func testActions(f takeFixture) {
	f.take("")
	f.publish("a", "b", "c", "d", "\xff")
	d := append(f.take("", "a/1"), f.take("?max=9", "b/1", "c/1", "d/1", "ff/1")...)
	ack := take.Settlement{Lease: d[0].Lease, Action: "ack"}
	other, dead := f, f
	other.user, dead.name = webtest.Dial(f, f.cluster.Nodes["n1"], "other"), f.name+"-dead"
	other.settle("rejected:conflict", ack)
	dead.settle("rejected:conflict", ack)

	f.user = webtest.DialHTTP1(f, f.cluster.Nodes["n1"], "user")
	f.settle("rejected:invalid done done done done done done",
		take.Settlement{Lease: d[0].Lease[1:], Action: "ack"}, ack,
		take.Settlement{Lease: d[0].Lease, Action: "nack"},
		take.Settlement{Lease: d[1].Lease, Action: "nack"},
		take.Settlement{Lease: d[2].Lease, Action: "nack", Delay: "10ms"},
		take.Settlement{Lease: d[3].Lease, Action: "extend"},
		take.Settlement{Lease: d[4].Lease, Action: "reject", Reason: "no text"})
	f.take("?max=9&wait=1m", "c/2")
	f.settle("done", take.Settlement{Lease: d[3].Lease, Action: "extend"})
	if o := dead.take("", "ff/1")[0].Origin; o == nil || o.Reason != "no text" || o.Offset != 4 {
		f.Errorf("the origin of the dead letter is %+v", o)
	}
}

func testBadRequests(f takeFixture) {
	for _, query := range []string{"max=0", "max=1001", "wait=2m", "wait=-1s"} {
		f.post("take?"+query, "").Want(http.StatusBadRequest)
	}

	f.post("take", `{"max": 5}`).Want(http.StatusBadRequest)
	const ack = `{"action": "ack"}`
	for _, list := range []string{`{}`, `1`, "null," + ack, `{"action": "ack", "delay": "1s"}`,
		`{"action": "nack", "delay": "-1s"}`, `{"action": "ack", "reason": "x"}`, strings.Repeat(ack+",", 1000) + ack} {
		f.post("settle", `{"leases": [`+list+`]}`).Want(http.StatusBadRequest)
	}

	f.name = "missing"
	f.post("take", "").Want(http.StatusNotFound)
	f.post("settle", `{"leases": []}`).Want(http.StatusNotFound)
}

// A long poll that its client has cancelled takes no record.
func testCancelled(f takeFixture) {
	for _, h := range []*webtest.Client{f.user, webtest.DialHTTP1(f, f.cluster.Nodes["n1"], "user")} {
		ctx, cancel := context.WithCancel(f.Context())
		r, _ := http.NewRequestWithContext(ctx, http.MethodPost, h.URL+"/v1/groups/"+f.name+"/take?wait=1m", nil)
		var polling sync.WaitGroup
		polling.Go(func() { h.HTTP.Do(r) })
		f.awaitMembers(1)
		cancel()
		polling.Wait()
		f.awaitMembers(0)
	}

	long := strings.Repeat("\x00ü", 20_000)
	f.publish(long)
	f.take("", long+"/1")
}

// awaitMembers gives up before a long poll ends by itself.
func (f takeFixture) awaitMembers(want int) {
	f.Helper()
	poll.Until(f, fmt.Sprint(want, " members"), 5*time.Millisecond, 50*time.Second, func() error {
		g, err := f.native.Groups().Get(f.Context(), f.name)
		if err == nil && len(g.Members.List) != want {
			return fmt.Errorf("the group has %d", len(g.Members.List))
		}
		return err
	})
}
