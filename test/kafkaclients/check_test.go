package clients

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/history"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// nativeName is in the certificate of the native client.
const nativeName = "native"

func identityOf(name string) string {
	return "spiffe://" + identitytest.TrustDomain + "/client/" + name
}

// value is a whole record as a value of the history. It tells nil from empty.
func (c *cell) value(r driver.Record) string {
	if c.library.lacks["timestamp"] != "" {
		r.TimeMs = 0
	}
	r.Headers = append([]driver.Header{}, r.Headers...)
	text, err := json.Marshal(r)
	c.must(err)
	return string(text)
}

// publish writes a record with the native client and returns its offset.
func (c *cell) publish(topic string, partition int32, r driver.Record) int64 {
	c.Helper()
	native := client.Record{Key: r.Key, Body: r.Value, EventTime: time.UnixMilli(r.TimeMs)}
	for _, h := range r.Headers {
		native.Headers = append(native.Headers, client.Header{Name: h.Key, Value: h.Value})
	}
	end := c.history.Append(nativeName, fmt.Sprint(topic, "/", partition), c.value(r))
	ack, err := c.native.Publish(c.ctx, topic, native, client.ToPartition(uint32(partition)))
	c.must(err)
	end(history.OK, ack.Offset, nil)
	return ack.Offset
}

// log reads a partition with the native client.
func (c *cell) log(topic string, partition int32) (log []history.Record) {
	c.Helper()
	sub, err := c.native.Subscribe(c.ctx, client.SubscribeOptions{Topics: []string{topic}, From: client.Earliest(),
		Partition: new(uint32(partition)), StopAtEnd: true})
	c.must(err)
	defer sub.Close()

	for m, err := range sub.Messages(c.ctx) {
		c.must(err)
		r := driver.Record{Key: m.Key, Value: m.Body, TimeMs: m.EventTime.UnixMilli()}
		for _, h := range m.Headers {
			r.Headers = append(r.Headers, driver.Header{Key: h.Name, Value: h.Value})
		}
		log = append(log, history.Record{Offset: m.Offset, Value: c.value(r), Publisher: m.Publisher})
	}

	return log
}

// check lets the log checker compare a partition with what the clients were told, and returns the partition. Without
// idempotence a retry may repeat a record. Clients that have idempotence also need it to keep the order in a retry.
func (c *cell) check(partition int32, processes ...*process) []history.Record {
	c.Helper()
	for _, p := range processes {
		p.kill()
	}

	name := fmt.Sprint(c.topic, "/", partition)
	log := c.log(c.topic, partition)
	ops := c.history.Ops()
	mayRepeat := false
	for _, p := range processes {
		mayRepeat = mayRepeat || len(p.sent) > 0 && !p.job.Idempotent
		for _, op := range slices.Concat(c.appends(p, log), c.reads(p, partition, log)) {
			op.Client, op.Partition = p.name, name
			ops = append(ops, op)
		}
	}

	all := history.CheckLog(name, log, ops, identityOf)
	violations := slices.DeleteFunc(all, func(v history.Violation) bool {
		return mayRepeat && (v.Kind == history.Doubled || v.Kind == history.Reordered && c.library.hasIdempotence())
	})
	if repeated := len(all) - len(violations); repeated > 0 {
		c.Logf("%d repeated or reordered records of a producer that is not idempotent", repeated)
	}

	for _, v := range violations[:min(len(violations), 3)] {
		c.Errorf("%.500s (one of %d violations)", v, len(violations))
	}
	return log
}

// appends returns what a producer sent. The outcome of a record is unknown unless it was acknowledged.
func (c *cell) appends(p *process, log []history.Record) (ops []history.Op) {
	for number, r := range p.sent {
		ops = append(ops, history.Op{Kind: history.Append, Number: number, Value: c.value(r), Outcome: history.Unknown})
	}
	for _, e := range p.acknowledged() {
		ops[e.Number].Outcome, ops[e.Number].Offset = history.OK, firstCopy(log, e.Offset)
	}
	return ops
}

func (p *process) acknowledged() []driver.Event {
	return slices.DeleteFunc(slices.Clone(p.all(driver.Answer)), func(e driver.Event) bool { return e.Error != "" })
}

// firstCopy returns where the record at an offset first appears. The checker reports later copies as duplicates.
func firstCopy(log []history.Record, offset int64) int64 {
	if offset < 0 || offset >= int64(len(log)) {
		return offset
	}
	return int64(slices.IndexFunc(log, func(r history.Record) bool { return r.Value == log[offset].Value }))
}

// reads returns what a consumer read. Only a member of a group may skip or repeat offsets.
func (c *cell) reads(p *process, partition int32, log []history.Record) (ops []history.Op) {
	var next int64
	for _, e := range p.all(driver.Read) {
		if e.Partition != partition {
			continue
		}

		r := history.Record{Offset: e.Offset, Value: c.value(e.Record)}
		if p.job.Action == driver.Join || c.library.rereads && e.Offset < next {
			next = e.Offset
		}
		if e.Offset < int64(len(log)) {
			r.Publisher = log[e.Offset].Publisher // Kafka clients do not see it
		}

		ops = append(ops, history.Op{Kind: history.Read, Outcome: history.OK, Offset: next, Records: []history.Record{r}})
		next++
	}

	return ops
}
