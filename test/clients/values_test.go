package clients_test

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/clients"
)

// values are records that a library might change on their way.
func values() []clients.Record {
	binary, noise := make([]byte, 256), make([]byte, 300_000) // larger than a batch
	for i := range binary {
		binary[i] = byte(i)
	}

	_, _ = rand.Read(noise)
	return []clients.Record{
		{},
		{Body: []byte{}},
		{Key: []byte{}},
		{Key: []byte{}, Body: []byte{}},
		{Key: []byte("deleted")},
		{Key: binary, Body: binary},
		{Key: []byte("ключ"), Body: []byte("\ufeffgrüße 🐦\r\n")},
		{Body: []byte{0xc0}}, // msgpack's null
		{Body: noise},
		{Body: bytes.Repeat([]byte("Go compresses this. "), 5000)},
		{Body: []byte("headers"), Headers: []client.Header{{Name: "null"}, {Name: "empty", Value: []byte{}},
			{Name: "twice", Value: binary}, {Name: "Twice", Value: []byte("2")}, {Name: "twice", Value: []byte("3")},
			{Name: "", Value: []byte("no name")}, {Name: "名前🐦", Value: []byte("x")}, {Name: "__proto__"}}},
	}
}

// text shows a record with the difference between null and empty.
func text(r clients.Record) string {
	line, _ := json.Marshal(r)
	return string(line)
}

func (s *scene) compare(who string, got clients.Result, want clients.Record, publisher clients.Language) {
	s.Helper()
	if text(got.Record) != text(want) || got.Publisher != s.identityOf(publisher) {
		s.Errorf("%s got %.300s by %s, want %.300s by %s", who, text(got.Record), got.Publisher, text(want),
			s.identityOf(publisher))
	}
}

// exchangeValues lets each language read what each has written, through a subscription and a group.
func exchangeValues(s *scene) {
	s.createTopic(s.name, 1)
	programs := s.startAll()
	records := append(values(), clients.Record{EventTime: 1<<42 + 1}, clients.Record{EventTime: -1001})
	var publishers []clients.Language // by offset
	var written []clients.Record

	for _, p := range programs {
		for _, op := range []clients.Op{clients.Publish, clients.Atomic} {
			for _, r := range records {
				s.mustDo(p, clients.Command{Op: op, Name: s.name, Record: r})
				publishers, written = append(publishers, p.Language), append(written, r)
			}
		}
	}

	for _, p := range programs {
		var read, handled inbox
		s.createGroup(s.nameOf(p.Language), client.GroupSpec{})
		s.watch("the subscription of "+p.Name, p.Subscribe(s.name, read.add))
		s.watch("the worker of "+p.Name, p.Consume(s.nameOf(p.Language), 1, handled.acknowledge))
		for who, i := range map[string]*inbox{"the subscription of " + p.Name: &read, "the worker of " + p.Name: &handled} {
			got := s.awaitCount(who, i, len(written))
			if n := len(placesOf(got)); n != len(written) {
				s.Errorf("%s got %d different records, want %d", who, n, len(written))
			}
			for _, m := range got {
				s.compare(who, m, written[m.Offset], publishers[m.Offset])
			}
		}
	}
}

// choosePartitions requires that a key has one partition, whoever publishes it and however.
func choosePartitions(s *scene) {
	s.createTopic(s.name, 7)
	programs, used := s.startAll(), map[uint32]bool{}
	for n := range 64 {
		key := make([]byte, n)
		_, _ = rand.Read(key)
		var calls []*clients.Call
		for _, p := range programs {
			c := clients.Command{Op: clients.Publish, Name: s.name, Record: clients.Record{Key: key}}
			atomic, keyed := c, c
			atomic.Op, keyed.IdempotencyKey = clients.Atomic, fmt.Sprint(n)
			calls = append(calls, p.Begin(c), p.Begin(atomic), p.Begin(keyed))
		}

		var got []uint32
		for _, call := range calls {
			r := call.Wait(s.ctx)
			s.must(r.Err())
			got, used[r.Partition] = append(got, r.Partition), true
		}

		if slices.Min(got) != slices.Max(got) {
			s.Fatalf("the key %x went to the partitions %v", key, got)
		}
	}

	if len(used) < 2 {
		s.Errorf("all keys went to %v", used)
	}
}

// repeatWithKeys repeats a record with one identity in each language and over HTTPS.
func repeatWithKeys(s *scene) {
	s.createTopic(s.name, 7)
	o := s.options(s.languages[0], "n1")
	ways := []func(clients.Command) clients.Result{func(c clients.Command) clients.Result { return s.post(o, c) }}
	for _, l := range s.languages {
		p := s.start(l, o)
		ways = append(ways, func(c clients.Command) clients.Result { return s.do(p, c) })
	}

	want := 0
	for first := range ways {
		for _, c := range []clients.Command{
			{Op: clients.Publish},
			{Op: clients.Publish, Record: clients.Record{Key: []byte("ada")}},
			{Op: clients.Publish, Partition: new(uint32(5))},
			{Op: clients.Schedule, Delay: time.Hour.Milliseconds()},
		} {
			c.Name, c.Body, c.IdempotencyKey = s.name, []byte("10 €"), "payment "+rand.Text()
			original := ways[first](c)
			s.must(original.Err())
			if c.Op == clients.Publish {
				want++
			}

			for i, way := range ways {
				if r := way(c); original.Duplicate || !r.Duplicate || placeOf(r) != placeOf(original) {
					s.Errorf("%s: way %d got %+v, and the repeat in way %d %+v", c.Op, first, original, i, r)
				}
				changed := c
				changed.Body = []byte("20 €")
				if r := way(changed); r.Outcome != clients.Rejected || r.Code != "conflict" {
					s.Errorf("%s: another body in way %d got %+v, want a conflict", c.Op, i, r)
				}
			}
		}
	}

	if got := len(s.stored(s.name)); got != want {
		s.Errorf("%d records are stored, want %d", got, want)
	}
}

// repeatInOtherTraces repeats a record in each language, as a retried job does. Only its trace headers may differ.
func repeatInOtherTraces(s *scene) {
	s.createTopic(s.name, 7)
	var programs []*clients.Program
	for _, l := range s.languages {
		programs = append(programs, s.start(l, s.options(s.languages[0], "n1")))
	}

	withHeaders := func(c clients.Command, names ...string) clients.Command {
		for _, name := range names {
			c.Headers = append(c.Headers, client.Header{Name: name, Value: []byte(rand.Text())})
		}
		return c
	}

	for _, first := range programs {
		for _, op := range []clients.Op{clients.Publish, clients.Schedule} {
			c := clients.Command{Op: op, Name: s.name, Delay: time.Hour.Milliseconds(), IdempotencyKey: rand.Text()}
			original := s.mustDo(first, withHeaders(c, "traceparent"))

			for _, p := range programs {
				for _, names := range [][]string{nil, {"traceparent"}, {"Traceparent", "tracestate", "baggage"}} {
					r := s.mustDo(p, withHeaders(c, names...))
					if !r.Duplicate || placeOf(r) != placeOf(original) {
						s.Errorf("%s: %s got %+v, and %s with the headers %v got %+v", op, first.Name, original, p.Name, names, r)
					}
				}
				s.mustFail(p, withHeaders(c, "traceparent", "tenant"), "conflict")
			}
		}
	}
	s.equal("stored records", len(s.stored(s.name)), len(programs))
}

// post publishes or schedules a text over HTTPS.
func (s *scene) post(o clients.Options, c clients.Command) (r clients.Result) {
	config, err := o.Files.PlainTLS()
	s.must(err)
	path, body := "/records", c.Body
	if c.Op == clients.Schedule {
		path, body = fmt.Sprint("/scheduled?due=", c.Delay, "ms"), fmt.Appendf(nil, `{"body":%q}`, c.Body)
	}

	q, err := http.NewRequestWithContext(s.ctx, "POST",
		"https://"+s.cluster.Address("n1").HTTPS+"/v1/topics/"+c.Name+path, bytes.NewReader(body))
	s.must(err)
	q.Header.Set("Idempotency-Key", c.IdempotencyKey)
	if c.Key != nil {
		q.Header.Set("Waxwing-Key", string(c.Key))
	}
	if c.Partition != nil {
		q.Header.Set("Waxwing-Partition", fmt.Sprint(*c.Partition))
	}

	answer, err := (&http.Transport{TLSClientConfig: config, DisableKeepAlives: true}).RoundTrip(q)
	s.must(err)
	defer answer.Body.Close()

	s.must(json.NewDecoder(answer.Body).Decode(&r)) // it has the same names
	r.Outcome = clients.OK
	if answer.StatusCode >= 300 {
		r.Outcome, r.Error = clients.Rejected, answer.Status
	} else if c.Op == clients.Schedule {
		r.Partition, r.Offset = 0, r.ID
	}
	return r
}

// delayAndExpire checks that the languages mean the same by a delay and a time to live.
func delayAndExpire(s *scene) {
	const delay = 2 * time.Second
	s.sideBySide(func(s *scene, l, other clients.Language) {
		p, reader := s.startOne(l), s.startOne(other)
		s.createTopic(s.name, 1)
		expires := publish(s.name, "expires")
		lasts := publish(s.name, "lasts")
		later := publish(s.name, "later")
		expires.TTL, lasts.TTL = delay.Milliseconds()/2, patience.Milliseconds()
		later.Op, later.Delay = clients.Schedule, delay.Milliseconds()
		for _, c := range []clients.Command{expires, lasts, later} {
			s.mustDo(p, c)
		}

		var stored []*client.Message
		s.await("the scheduled record", func() error {
			if stored = s.stored(s.name); string(stored[len(stored)-1].Body) != "later" {
				return errors.New("it is not there")
			}
			return nil
		})

		if took := stored[len(stored)-1].Time.Sub(stored[0].Time); took < delay-time.Millisecond {
			s.Errorf("a delay of %v took %v", delay, took)
		}

		var read inbox
		s.watch("the reader", reader.Subscribe(s.name, read.add))
		for i, m := range s.awaitCount(other.Name, &read, 2)[:2] {
			s.compare(other.Name, m, []clients.Command{lasts, later}[i].Record, l)
		}
	})
}

// answerRequests lets each language ask each, which sends the request back.
func answerRequests(s *scene) {
	const reason = "sold out: 売り切れ"
	programs := s.startAll()
	for _, responder := range programs {
		var asked inbox
		topic := s.name + "." + responder.Name + ".echo"
		stop := s.watch("the responder of "+responder.Name, responder.Respond(strings.Replace(topic, "echo", "*", 1),
			func(r clients.Result) clients.Command {
				asked.add(r)
				if string(r.Body) == "fail" {
					return clients.Command{Op: clients.Fail, Reason: reason}
				}
				return clients.Command{Op: clients.Return, Record: r.Record}
			}))

		request := clients.Command{Op: clients.Request, Name: topic}
		for _, p := range programs {
			s.await("the responder of "+responder.Name, func() error { return s.do(p, request).Err() })
			for _, r := range values() {
				s.compare(p.Name, s.mustDo(p, clients.Command{Op: clients.Request, Name: topic, Record: r}), r,
					responder.Language)
				calls := asked.all()
				s.compare("the responder of "+responder.Name, calls[len(calls)-1], r, p.Language)
			}

			failing := request
			failing.Body = []byte("fail")
			if r := s.do(p, failing); r.Outcome != clients.Unknown || !strings.Contains(r.Error, reason) {
				s.Errorf("%s got %v from %s, want its failure %q", p.Name, r.Err(), responder.Name, reason)
			}
		}

		stop()
		for _, p := range programs {
			s.await(p.Name+" to find no responder", func() error {
				if r := s.do(p, request); r.Outcome != clients.Rejected || r.Code != "no_responders" {
					return fmt.Errorf("it got %s %s", r.Outcome, r.Error)
				}
				return nil
			})
		}
	}
}
