package integration

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/topicrestore"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestAllThatFittedReturns(t *testing.T) {
	suite.Need(t, suite.Check)
	onSite(t, func(t *testing.T, s *site) {
		const limit = 2 << 20
		jobs := slices.Repeat([]string{strings.Repeat("j", 100)}, 7500)
		s.create(client.TopicSpec{Queue: true, MaxBytes: limit})
		s.publish(jobs...)
		s.remove()

		setQuota := func(size string) {
			policy := strings.Replace(brokertest.Policy, "manage]", "manage, import]", 1)
			s.AwaitLeader().SetPolicy(t, policy+"\nquotas: [{topics: jobs, storage: "+size+"}]")
		}
		setQuota("2MiB")
		s.wantRefused(topicrestore.Options{Confirm: decline}, "raise it in the policy to at least", kept)
		setQuota("3MiB")

		// A limit that the operator sets is not raised.
		lowered := topicrestore.Options{Settings: client.TopicSpec{MaxBytes: limit}, Changed: []string{"max_bytes"}}
		lowered.Confirm = func(plan *topicrestore.Result) error {
			wantWarnings(t, plan, "the queue refuses publishes")
			return errNo
		}
		s.wantRefused(lowered, errNo.Error(), dropped)

		wantWarnings(t, s.wantRestored(topicrestore.Options{}, jobs...), "max_bytes rises")
		s.Rotate()
		time.Sleep(time.Minute)

		info := must(s.Client.Topics().Get(t.Context(), "jobs"))
		if info.Records != int64(len(jobs)) || info.Bytes > info.MaxBytes {
			t.Errorf("the queue has %d jobs in %d of %d bytes, want %d", info.Records, info.Bytes, info.MaxBytes, len(jobs))
		}
	})
}

func TestIdempotencyKeyHoldsOnlyIfItsRecordReturns(t *testing.T) {
	onSite(t, func(t *testing.T, s *site) {
		ctx := t.Context()
		job := client.Record{Body: []byte("a")}
		send := func() (published, scheduled error) {
			c := s.Native("publisher")
			_, published = c.Publish(ctx, "jobs", job, client.IdempotencyKey("now"))
			_, scheduled = c.Schedule(ctx, "jobs", job, client.Delay(time.Hour), client.IdempotencyKey("later"))
			return published, scheduled
		}

		s.Check(errors.Join(send()))
		s.remove()
		s.wantRestored(topicrestore.Options{}, "a")
		s.Rotate()
		s.Restart()

		if published, scheduled := send(); published != nil || !errors.Is(scheduled, client.ErrConflict) {
			t.Errorf("the repeats end with %v and %v, want a conflict only for the scheduled record", published, scheduled)
		}
	})
}
