package groupmodel

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// drawRecords returns new records. Only a few of them give trouble, because each of those takes seconds.
func (s *scenario) drawRecords(count int) (records []*record) {
	d := s.dice
	for range count {
		r := &record{key: pick(d, "", "a", "a", "b", "c"), marked: !d.oneIn(3), ttl: pick(d, 0, s.ttl),
			behaviour: succeeds, sent: time.Now(), place: place{offset: -1}}
		if s.spec.Compact && r.key == "" {
			r.key = "d"
		}
		if d.oneIn(count + 1) {
			r.behaviour = pick(d, s.behaviours...)
			r.badRuns = pick(d, 1, 1, 2, 4)
			r.workTime = s.ackWait + pick(d, -time.Millisecond, time.Millisecond, s.ackWait)
		}

		if d.oneIn(30 * count) {
			// These are the limits of compression, of an exact lag, of a batch, and of an answer to a member.
			r.size = pick(d, 4<<10, 4<<10, 32<<10, 32<<10, 256<<10, 1<<20) + d.IntN(129) - 64
		}
		records = append(records, r)
	}

	return records
}

// announce tells the models of a record before it is sent, since a member may get it before the publisher's answer.
func (s *scenario) announce(r *record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.id = len(s.records)
	for _, earlier := range s.records {
		earlier.replaced = earlier.replaced || s.spec.Compact && earlier.key == r.key
	}

	s.records = append(s.records, r)
	for _, g := range s.groups {
		g.jobs = append(g.jobs, g.newJob(r))
	}
}

// confirm tells the models that a record is stored.
func (s *scenario) confirm(r *record, at place, how string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.confirmed = true
	s.locate(r, at)
	s.logf("published %v %s", r, how)
}

// locate notes where a record is. The caller holds the lock.
func (s *scenario) locate(r *record, at place) {
	switch {
	case at.offset < 0:
	case r.offset < 0:
		r.place = at
	case r.place != at:
		s.report(fmt.Errorf("stored once: %v is also at %d@%d", r, at.partition, at.offset))
	}
}

// bodyOf returns the id of a record, padded to its size.
func bodyOf(r *record) []byte {
	return append([]byte(strconv.Itoa(r.id)), bytes.Repeat([]byte(" "), r.size)...)
}

// recordOf returns the record with this body, or nil. The caller holds the lock.
func (s *scenario) recordOf(body []byte) *record {
	id, err := strconv.Atoi(string(bytes.TrimSpace(body)))
	if err != nil || id >= len(s.records) || !bytes.Equal(body, bodyOf(s.records[id])) {
		s.report(fmt.Errorf("nobody has published %.20q of %d bytes", body, len(body)))
		return nil
	}
	return s.records[id]
}

func nativeRecord(r *record) client.Record {
	native := client.Record{Body: bodyOf(r), TTL: r.ttl}
	native.Headers.Set("marked", strconv.FormatBool(r.marked))
	if r.key != "" {
		native.Key = []byte(r.key)
	}
	return native
}

func (s *scenario) publishNative() {
	count := pick(s.dice, 1, 1, 2, 4, 8)
	switch {
	case s.dice.oneIn(4000): // The most that one take returns.
		count = 1000 + pick(s.dice, -1, 0, 1)
	case s.dice.oneIn(150): // The most that members fetch.
		count = 100 + pick(s.dice, -1, 0, 1)
	}
	s.sendNative(s.drawRecords(count)...)
}

func (s *scenario) sendNative(records ...*record) {
	calm := s.calm()
	var futures []*client.Future
	for _, r := range records {
		s.announce(r)
		futures = append(futures, s.admin.PublishAsync(s.t.Context(), s.topic, nativeRecord(r)))
	}

	for i, future := range futures {
		ack, err := future.Wait(s.t.Context())
		switch {
		case err == nil:
			s.confirm(records[i], place{ack.Partition, ack.Offset}, "natively")
		case calm:
			s.report(fmt.Errorf("publish: %w", err))
		default:
			s.logf("publish #%d: %v", records[i].id, err)
		}
	}
}

// slowRecord returns a record whose handler takes half the ack wait, so that it holds up its key.
func (s *scenario) slowRecord(key string) *record {
	return &record{key: key, marked: true, behaviour: lingers, badRuns: 1, workTime: s.ackWait / 2, sent: time.Now(),
		offset: -1}
}

// publishLater schedules a record. The model learns its offset only from a delivery, so it could not follow retention.
func (s *scenario) publishLater() {
	if s.spec.MaxAge > 0 || s.spec.MaxRecords > 0 || s.spec.Compact {
		return
	}
	delay := pick(s.dice, time.Millisecond, 3*time.Second)
	s.schedule(s.drawRecords(1)[0], delay)
}

// schedule schedules a record, behind a plain one with the same key, for which it must wait.
func (s *scenario) schedule(r *record, delay time.Duration) {
	if r.key != "" {
		s.sendNative(s.slowRecord(r.key))
	}

	r.scheduled = true
	r.sent = r.sent.Add(delay)

	s.announce(r)
	s.must("schedule", func(ctx context.Context) error {
		return clienttest.ErrOf(s.admin.Schedule(ctx, s.topic, nativeRecord(r), client.Delay(delay)))
	})
	s.confirm(r, place{offset: -1}, fmt.Sprint("with a delay of ", delay))
}

func (s *scenario) publishHTTPS() {
	r := s.drawRecords(1)[0]
	headers := []string{"Waxwing-Header-Marked", strconv.FormatBool(r.marked)}
	if r.key != "" {
		headers = append(headers, "Waxwing-Key", r.key)
	}
	if r.ttl > 0 {
		headers = append(headers, "Waxwing-TTL", r.ttl.String())
	}
	web := webtest.DialHTTP1(s.t, s.anyNode(), "admin")
	defer web.Transport.CloseIdleConnections()

	s.announce(r)
	var ack client.Ack
	web.Do("POST", "/v1/topics/"+s.topic+"/records", string(bodyOf(r)), headers...).Want(http.StatusOK).Decode(&ack)
	s.confirm(r, place{ack.Partition, ack.Offset}, "over HTTPS")
}
