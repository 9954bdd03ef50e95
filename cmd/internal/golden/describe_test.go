package golden

import (
	"fmt"
	"hash/crc32"
	"strconv"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/storage"
)

// describe lists what a client can see. It names each field, so that a new one does not change the text.
func (s *site) describe() (b []byte) {
	ctx, view := s.t.Context(), s.Replica.View()
	b = fmt.Appendf(b, "policy %d %q\n", view.Policy().Version, view.Policy().Document)
	for _, r := range view.Revocations() {
		b = fmt.Appendf(b, "revoked %s by %s: %s\n", r.Value, r.By, r.Reason)
	}

	for info, err := range s.c.Topics().List(ctx, ">") {
		b = s.describeTopic(b, must(info, err))
	}

	for info, err := range s.c.Groups().List(ctx) {
		if _, kafka := view.KafkaGroup(topic.Name(must(info, err).Name)); !kafka {
			b = s.describeGroup(b, must(s.c.Groups().Get(ctx, info.Name)))
		}
	}

	for _, name := range []topic.Name{"sealed.kafka", "recent.kafka"} {
		if group, ok := view.KafkaGroup(name); ok {
			for o := range group.Offsets() {
				b = fmt.Appendln(b, "Kafka group", name, o.Partition, o.Offset, describeBytes(o.Metadata))
			}
		}
	}

	if token, ok := view.UsableToken(enrolmentToken().Hash(), view.TimeMs()); ok {
		b = fmt.Appendln(b, "token for", token.Principal, token.ExpiresMs)
	}

	for record, err := range s.c.Schedules(ctx, client.SchedulesOptions{All: true}) {
		b = fmt.Appendf(b, "scheduled %d for %s at %d by %s\n", must(record, err).ID, record.Topic, record.Due.UnixMilli(),
			record.Publisher)
	}
	return b
}

func (s *site) describeTopic(b []byte, info client.TopicInfo) []byte {
	spec := &info.TopicSpec
	b = fmt.Appendln(b, "topic", info.Name, info.Incarnation, info.CreatedBy, spec.MaxAge, spec.MaxBytes, spec.MaxRecords,
		spec.Compact, spec.MinAge, spec.TombstoneAge)
	for _, p := range info.Offsets {
		b = fmt.Appendf(b, " partition %d, id %d, from %d to %d\n", p.Partition, p.ID, p.Low, p.Next)
		sub := must(s.c.Subscribe(s.t.Context(), client.SubscribeOptions{Topics: []string{info.Name},
			Partition: &p.Partition, From: client.Earliest(), StopAtEnd: true}))
		for m, err := range sub.Messages(s.t.Context()) {
			b = fmt.Appendf(b, "  %d at %d by %s %x policy %d: %s\n", must(m, err).Offset, m.Time.UnixMilli(), m.Publisher,
				m.PublisherSPKI[:4], m.PolicyVersion, describeRecord(&m.Record))
			if o := m.Origin; o != nil {
				b = fmt.Appendln(b, "   from", o.Topic, o.Partition, o.Offset, o.Time.UnixMilli(), o.Publisher, o.Reason,
					o.Attempts)
			}
		}

		sub.Close()
	}

	return b
}

func (s *site) describeGroup(b []byte, info client.GroupInfo) []byte {
	spec := &info.GroupSpec
	b = fmt.Appendln(b, "group", info.Name, info.Paused, spec.Topics, spec.AckWait, spec.MaxDeliver, spec.Backoff,
		spec.MaxInFlight, spec.DeadLetter, spec.Order == client.OrderKey)
	for _, f := range spec.Filters {
		b = fmt.Appendf(b, " filter %q=%q\n", f.Name, f.Value)
	}

	for _, p := range info.Positions {
		b = fmt.Appendf(b, " %s/%d: ack floor %d, %d pending, %d retries, %d parked\n", p.Topic, p.Partition, p.AckFloor,
			p.Pending, p.Retries, p.Parked)
	}

	for d, err := range s.c.Groups().PeekDeadRecords(s.t.Context(), info.Name) {
		b = fmt.Appendf(b, " dead %d, %s: %s\n", must(d, err).Offset, d.Reason, describeRecord(&d.Record))
	}
	return b
}

func describeRecord(r *client.Record) string {
	b := fmt.Appendf(nil, "key %s body %s ttl %v", describeBytes(r.Key), describeBytes(r.Body), r.TTL)
	if !r.EventTime.IsZero() {
		b = fmt.Appendf(b, " event %d", r.EventTime.UnixMilli())
	}
	for _, h := range r.Headers {
		b = fmt.Appendf(b, " %q=%s", h.Name, describeBytes(h.Value))
	}
	return string(b)
}

func describeBytes(b []byte) string {
	switch {
	case b == nil:
		return "nil"
	case len(b) > 40:
		return fmt.Sprintf("(%d bytes, CRC %08x)", len(b), crc32.ChecksumIEEE(b))
	}
	return strconv.QuoteToASCII(string(b))
}

func describeListing(l *storage.Listing) []byte {
	b := fmt.Appendln(nil, l.Point.Index, l.Point.Term, describeBytes(l.Point.Meta), l.Complete)
	for _, s := range l.Segments {
		b = fmt.Appendln(b, s.Name(), s.From, s.Index, s.Term, s.Batches, s.Records, s.Bytes, s.Sum, s.State, s.Disk)
	}
	return b
}
