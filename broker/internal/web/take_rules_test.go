package web_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/web/take"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// Each case has the records a and b, an ack wait of 10 s, and no more than 2 deliveries. A step is:
//
//	take N a/1 ...   asks for N records and gets these deliveries
//	ack a/1          settles a delivery, as do nack, extend, reject and release; with "!" it is refused
//	later a/1        nacks with a reason and a delay of 30 s
//	postpone a/1     postpones by 30 s
//	wait 11s         lets time pass
//	shows TEXT       compares the state of the group
var leaseRules = map[string]string{
	"late ack":          "take 1 a/1; wait 11s; ack a/1; take 9 b/1; shows members 1, pending 1",
	"late nack":         "take 1 a/1; wait 11s; nack a/1; shows retry a/1 not settled",
	"too late":          "take 1 a/1; wait 11s; take 1 a/2; ack a/1 !; extend a/1 !; take 9 b/1; ack a/2",
	"first one counts":  "take 1 a/1; ack a/1; ack a/1; nack a/1; reject a/1; shows pending 1, dead 0",
	"extend":            "take 1 a/1; wait 9s; extend a/1; wait 9s; take 9 b/1",
	"extend when done":  "take 1 a/1; wait 11s; take 1 a/2; ack a/2; extend a/1 !",
	"release":           "take 1 a/1; release a/1; take 1 a/1; release a/1; take 9 a/1 b/1; shows members 1, pending 2",
	"reason and delay":  "take 9 a/1 b/1; ack b/1; later a/1; shows retry a/1 why; wait 29s; take 1; wait 1s; take 1 a/2",
	"only culprits die": "take 9 a/1 b/1; wait 11s; take 9 a/2; wait 11s; take 9 b/2; ack b/2; shows pending 0, dead 1",

	"postpone": "take 9 a/1 b/1; ack b/1; postpone a/1; postpone a/1; ack a/1; shows postponed a/1; wait 29s; take 1; " +
		"wait 1s; take 1 a/1; shows dead 0, held a/1; wait 11s; take 1 a/2",
	"postpone the last attempt": "take 9 a/1 b/1; ack b/1; nack a/1; take 1 a/2; postpone a/2; wait 30s; take 1 a/2; " +
		"nack a/2; shows pending 0, dead 1",
	"postpone beside a retry": "take 9 a/1 b/1; postpone a/1; later b/1; wait 31s; take 9 a/1 b/2",
	"postpone, then hang": "take 9 a/1 b/1; postpone a/1; postpone b/1; wait 31s; take 9 a/1 b/1; " +
		"wait 11s; take 9 a/2",
}

// leaser is a worker of one protocol.
type leaser interface {
	take(most int) []string
	settle(action, delivery string) (counts bool)
}

func TestBothProtocolsHaveTheSameRules(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Memory: true})
		native := c.Native("orders")
		user := webtest.Dial(t, c.Nodes["n1"], "user")
		number := 0
		for name, steps := range leaseRules {
			for over, open := range map[string]func(takeFixture) leaser{"native": newNativeLeaser, "HTTPS": newWebLeaser} {
				number++
				f := takeFixture{t, c, native, user, fmt.Sprint("case", number)}
				f.create(f.name, "")
				f.user.Do(http.MethodPatch, "/v1/groups/"+f.name, `{"max_deliver":2,"ack_wait":"10s","backoff":["0s"]}`).Want(200)
				f.publish("a", "b")
				l := open(f)

				for step := range strings.SplitSeq(steps, "; ") {
					if got, ok := f.play(l, strings.Fields(step)); !ok {
						t.Errorf("%s over %s: %q gives %q", name, over, step, got)
						break
					}
				}
			}
		}
	})
}

func (f takeFixture) play(l leaser, words []string) (got string, ok bool) {
	switch rest := strings.Join(words[1:], " "); words[0] {
	case "wait":
		d, err := time.ParseDuration(rest)
		time.Sleep(d)
		return "", err == nil
	case "take":
		got = strings.Join(l.take(int(rest[0]-'0')), " ")
		return got, got == strings.Join(words[2:], " ")
	case "shows":
		info, err := f.native.Groups().Get(f.Context(), f.name)
		got = fmt.Sprintf("members %d, pending %d, dead %d", info.Members.Count, info.Lag.Records, info.Lag.Dead)
		for _, r := range info.Retries.List {
			kind := "retry"
			if r.Postponed {
				kind = "postponed"
			}
			got += fmt.Sprintf(", %s %c/%d %s", kind, 'a'+rune(r.Offset), r.Attempt, r.Reason)
		}
		for _, w := range info.Members.Work {
			got += fmt.Sprintf(", held %c/%d", 'a'+rune(w.Offset), w.Attempt)
		}
		return got, err == nil && strings.Contains(got, rest)
	}

	counts := l.settle(words[0], words[1])
	return fmt.Sprint("counts: ", counts), counts == (len(words) == 2)
}

type webLeaser struct {
	takeFixture
	leases map[string]string
}

func newWebLeaser(f takeFixture) leaser { return webLeaser{f, map[string]string{}} }

func (l webLeaser) take(most int) (got []string) {
	var answer take.Taken
	l.post(fmt.Sprint("take?max=", most), "").Want(http.StatusOK).Decode(&answer)
	for _, d := range answer.Records {
		got = append(got, fmt.Sprintf("%s/%d", d.Body, d.Attempt))
		l.leases[got[len(got)-1]] = d.Lease
	}
	return got
}

func (l webLeaser) settle(action, delivery string) bool {
	s := take.Settlement{Lease: l.leases[delivery], Action: action}
	if action == "later" {
		s.Action = "nack"
		s.Reason = "why"
		s.Delay = "30s"
	}
	if action == "postpone" {
		s.Delay = "30s"
	}

	body, _ := json.Marshal(take.Settlements{Leases: []take.Settlement{s}})
	var answer take.Settled
	response := l.post("settle", string(body))
	response.Decode(&answer)

	done := answer.Results[0].Outcome == "done"
	if done {
		response.Want(http.StatusOK)
	} else {
		response.Want(http.StatusUnprocessableEntity)
	}
	return done
}

// nativeLeaser is a member of the Go client. The group is paused between its calls of take.
type nativeLeaser struct {
	takeFixture
	consumer *client.Consumer
	held     map[string]*client.Delivery
}

func newNativeLeaser(f takeFixture) leaser {
	k, err := f.native.OpenConsumer(f.Context(), f.name, client.ConsumeOptions{})
	if err != nil {
		f.Fatal(err)
	}
	return nativeLeaser{f, k, map[string]*client.Delivery{}}
}

func (l nativeLeaser) take(most int) (got []string) {
	l.native.Groups().Resume(l.Context(), l.name)
	for len(got) < most {
		list, _ := l.consumer.Fetch(l.Context(), most-len(got), time.Millisecond)
		if len(list) == 0 {
			break
		}
		for _, d := range list {
			got = append(got, fmt.Sprintf("%s/%d", d.Body, d.Attempt))
			l.held[got[len(got)-1]] = d
		}
	}

	l.native.Groups().Pause(l.Context(), l.name)
	time.Sleep(200 * time.Millisecond) // for the recall
	return got
}

// settle cannot see whether a nack or a release has counted, so later steps must show that.
func (l nativeLeaser) settle(action, delivery string) bool {
	defer l.consumer.Flush(l.Context())
	switch d := l.held[delivery]; action {
	case "ack":
		return d.AckSync(l.Context()) == nil
	case "extend":
		return d.Extend(l.Context()) == nil
	case "reject":
		return d.Term(l.Context(), "") == nil
	case "nack":
		d.Nack()
	case "later":
		d.NackWith(client.NackOptions{Reason: "why", Delay: new(30 * time.Second)})
	case "postpone":
		return d.Postpone(30*time.Second) == nil
	case "release":
		d.Release()
	}

	return true
}

func TestAPostponementNeedsADelayAndALease(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Memory: true})
		f := takeFixture{t, c, c.Native("orders"), webtest.Dial(t, c.Nodes["n1"], "user"), "late"}
		f.create(f.name, "")
		f.publish("a")
		l := webLeaser{f, map[string]string{}}
		l.take(1)

		for _, delay := range []string{"", "-1s", "9000h"} {
			body := fmt.Sprintf(`{"leases": [{"lease": %q, "action": "postpone", "delay": %q}]}`, l.leases["a/1"], delay)
			f.post("settle", body).Want(http.StatusBadRequest)
		}

		time.Sleep(time.Hour + time.Second) // The lease expires.
		if l.settle("postpone", "a/1") {
			t.Error("a delivery that has counted as failed was postponed")
		}
	})
}

func TestScheduledRecordIsStoredOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Memory: true})
		user := webtest.Dial(t, c.Nodes["n1"], "user")
		user.Do(http.MethodPut, "/v1/topics/t", `{"partitions":50}`).Want(http.StatusOK)
		schedule := func(due, key string) webtest.Response {
			return user.Do(http.MethodPost, "/v1/topics/t/scheduled?due="+due, `{"body":"x"}`, "Idempotency-Key", key)
		}
		var first, again, other client.Scheduled
		schedule("1m", "k").Want(http.StatusOK).Decode(&first)
		time.Sleep(2 * time.Minute) // it has been published
		schedule("1m", "k").Want(http.StatusOK).Decode(&again)
		schedule("2m", "k").Want(http.StatusConflict)
		schedule("1m", "l").Want(http.StatusOK).Decode(&other)

		want := first
		want.Duplicate = true
		if first.Duplicate || again != want || other.ID != first.ID+1 {
			t.Errorf("%+v is repeated as %+v, and followed by %+v", first, again, other)
		}
	})
}
