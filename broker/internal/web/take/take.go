package take

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/broker/internal/mux"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/recordjson"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Taken is the answer of take.
type Taken struct {
	Records []Delivery `json:"records" doc:"Empty if there was no record within the wait."`
}

// Delivery is a leased record.
type Delivery struct {
	Lease     string `json:"lease" doc:"An opaque token for settle."`
	Attempt   uint64 `json:"attempt" doc:"The number of this delivery, from 1. Released and postponed ones do not count."`
	AckWaitMs uint64 `json:"ack_wait_ms" doc:"How long the lease lasts unless it is extended."`
	recordjson.Record
}

// take leases records of a consumer group to the caller. If there are none, it waits as long as the query says.
func take(w http.ResponseWriter, r *api.Request) error {
	most, err := r.Int("max", 1, 1, protocol.TakeMax)
	if err != nil {
		return err
	}

	wait, err := r.Duration("wait", 0, protocol.TakeWaitMsMax*time.Millisecond)
	if err != nil {
		return err
	}

	// Refuse a body: while it is unread, an HTTP/1.1 server does not notice that the client has gone.
	if n, _ := r.Body.Read(make([]byte, 1)); n > 0 {
		return apierror.Invalid("take has no body; put max and wait into the query")
	}

	stream := r.Session.NewStream()
	defer stream.Close() // ends the broker's wait if the request is cancelled

	answer, err := mux.Call[*protocol.Taken](r.Context(), r.Session, &protocol.Take{Sub: stream.ID,
		Group: r.PathValue("group"), Max: uint32(most), WaitMs: uint64(wait.Milliseconds())})
	if err != nil {
		return err
	}

	// The records stay in memory until the client has read them, so they count against its identity that long.
	unsent := 0
	for _, p := range answer.Runs {
		unsent += len(p.Topic) + len(p.Publisher) + len(p.Records)
	}
	defer stream.CountUnsent(unsent)()

	w.Header().Set("Content-Type", api.MediaJSON)
	return writeTaken(w, r, answer)
}

// pieceBytes is the size from which writeTaken sends what it has. Smaller pieces would each cost a TLS record.
const pieceBytes = 16 << 10

// writeTaken writes the JSON of a Taken in pieces, because escapes can make it six times as large as the records. The
// first write sends the status 200, so after that an error makes the router abort the response. Records that are not
// written stay leased until their leases expire.
func writeTaken(w io.Writer, r *api.Request, m *protocol.Taken) (err error) {
	// write sends b and returns the emptied buffer. It keeps its first error in err, and sends nothing after that.
	write := func(b []byte) []byte {
		if err = cmp.Or(err, context.Cause(r.Context())); err == nil {
			_, err = w.Write(b)
		}
		return b[:0]
	}

	encoder := recordjson.Encoder{Drain: write}
	var record batch.Record
	out := []byte(`{"records":[`)
	comma := ""
	for i := range m.Runs {
		run := &m.Runs[i]
		meta := metaOf(run)
		encoder.Begin(run.Topic, run.Partition, meta)
		delivery := fmt.Sprintf(`,"attempt":%d,"ack_wait_ms":%d,`, run.Attempt-run.Postponed, m.AckWaitMs)
		records := batch.Records(run.Records)
		for offset := run.Offset; records.Next(&record); offset++ {
			if err != nil {
				return err
			}

			// A record is hidden if it is a dead letter from a topic that the caller may no longer consume. Losing the right to
			// the group or to the record's own topic is an error.
			hidden, fail := recheck(r, run, meta)
			if fail != nil {
				return fail
			}
			if hidden {
				break // all records of a run share meta, so the rest is hidden too
			}

			l := lease{m.GroupID, m.Resets, run.ID, uint64(offset), run.Attempt}
			out = append(out, comma...)
			out = append(out, `{"lease":`...)
			out = recordjson.AppendString(out, l.token(r))
			out = append(out, delivery...)
			out = encoder.Append(out, offset, &record)
			out = append(out, '}')
			comma = ","

			if len(out) >= pieceBytes {
				out = write(out)
			}
		}

		if records.Err() != nil {
			return apierror.Corrupt(topic.Name(run.Topic))
		}
	}

	write(append(out, "]}\n"...))
	return err
}

// recheck checks the rights again, because a slow client can make an answer last for minutes. hidden says that the
// records of the run must now be left out.
func recheck(r *api.Request, run *protocol.Run, meta *batch.Meta) (hidden bool, _ *apierror.Error) {
	if fail := r.Caller.Check(r.PathValue("group")); fail != nil {
		return false, fail
	}
	return r.Caller.Recheck(topic.Name(run.Topic), meta)
}

func metaOf(run *protocol.Run) *batch.Meta {
	m := &batch.Meta{TimeMs: run.TimeMs, Publisher: run.Publisher, SPKI: run.SPKI, PolicyVersion: run.PolicyVer}
	for _, o := range run.Origin {
		m.Origin = &batch.Origin{Topic: o.Topic, Partition: o.Partition, Offset: topic.Offset(o.Offset),
			TimeMs: o.TimeMs, Publisher: o.Publisher, SPKI: o.SPKI, Reason: o.Reason, Count: o.Count}
	}
	return m
}
