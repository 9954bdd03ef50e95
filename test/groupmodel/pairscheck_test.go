package groupmodel_test

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
)

func (r *record) String() string { return fmt.Sprintf("job %s of %s %+v", r.body, r.key, r.job) }

// hasExpired reports whether a record's TTL ended before the workers began.
func (tr *trial) hasExpired(r *record) bool {
	return r.ttl > 0 && r.appended.Add(r.ttl).Before(tr.workBegan)
}

// isReplaced reports whether a compaction at the given time removes a record.
func (tr *trial) isReplaced(r *record, at time.Time) bool {
	return tr.topic.Compact && slices.ContainsFunc(tr.records, func(later *record) bool {
		return later.key == r.key && later.transaction != aborted && later.appended.After(r.appended) &&
			later.appended.Before(at)
	})
}

func (tr *trial) isDelivered(r *record) bool {
	return r.transaction != aborted && !r.unmarked && !tr.hasExpired(r) && !tr.isReplaced(r, tr.compacted)
}

func (tr *trial) isDead(r *record) bool {
	return tr.isDelivered(r) && (r.rejected || r.failures >= maxDeliver)
}

// wantRuns returns how often a record is delivered, apart from replays.
func (tr *trial) wantRuns(r *record) int {
	switch {
	case !tr.isDelivered(r):
		return 0
	case r.rejected:
		return 1
	}
	return min(r.failures+1, maxDeliver)
}

// handled returns the records that workers have run, in the order of the log.
func (tr *trial) handled() []*record {
	records := slices.DeleteFunc(slices.Clone(tr.records), func(r *record) bool { return len(r.runs) == 0 })
	slices.SortFunc(records, func(a, b *record) int { return a.appended.Compare(b.appended) })
	return records
}

func (tr *trial) checkRuns() {
	tr.mu.Lock()
	defer tr.mu.Unlock()

	for _, r := range tr.records {
		want := tr.wantRuns(r)
		if tr.replaying && tr.isDead(r) {
			want++
		}

		if len(r.runs) != want {
			tr.t.Errorf("%v has run %d times, want %d", r, len(r.runs), want)
		} else if want > 0 && r.runs[0].began.Before(r.appended.Truncate(time.Millisecond)) {
			tr.t.Errorf("%v began %v before it was due", r, r.appended.Sub(r.runs[0].began))
		}
	}
}

func (tr *trial) checkOrder() {
	tr.mu.Lock()
	defer tr.mu.Unlock()

	if tr.group.Order != client.OrderKey {
		return
	}

	previous := map[string]*record{}
	for _, r := range tr.handled() {
		before := previous[r.key]
		if before != nil && r.runs[0].began.Before(before.runs[len(before.runs)-1].ended) {
			tr.t.Errorf("%v began before the end of %v", r, before)
		}
		previous[r.key] = r
	}
}

// checkRanks checks that the urgent jobs which were ready when the workers began have come first.
func (tr *trial) checkRanks() {
	tr.mu.Lock()
	defer tr.mu.Unlock()

	// A job that is being fetched from the bucket does not hold back the worker, which is then busy for long enough.
	allowed := 0
	if tr.topic.Tiered {
		allowed = 1
	}

	blocked := map[string]bool{}
	for _, r := range tr.handled() {
		ready := r.appended.Before(tr.workBegan) && !blocked[r.key]
		if ahead := tr.normalJobsBefore(r); r.urgent && ready && ahead > allowed {
			tr.t.Errorf("%v began after %d normal jobs", r, ahead)
		}
		blocked[r.key] = tr.group.Order == client.OrderKey
	}
}

func (tr *trial) normalJobsBefore(r *record) (count int) {
	for _, other := range tr.records {
		if !other.urgent && len(other.runs) > 0 && other.runs[0].began.Before(r.runs[0].began) {
			count++
		}
	}
	return count
}

// checkCounts checks that the group accounts for the records that expired or were filtered, and has lost none.
func (tr *trial) checkCounts() {
	var want, skipped, lost uint64
	for _, r := range tr.records {
		if (r.unmarked || tr.hasExpired(r)) && r.transaction != aborted && !tr.isReplaced(r, tr.compacted) {
			want++
		}
	}

	info, err := tr.admin.Groups().Get(tr.t.Context(), group)
	tr.must(err)
	for _, p := range info.Positions {
		skipped += p.Expired + p.Filtered
		lost += p.Lost
	}

	if skipped != want || lost > 0 {
		tr.t.Errorf("the group counts %+v, want %d expired or filtered, and none lost", info.Positions, want)
	}
}

// checkDeadLetters checks that each dead job has one letter, and runs once more after a replay.
func (tr *trial) checkDeadLetters() {
	letters := tr.read(deadTopic)
	for _, r := range tr.records {
		if (letters[r] == 1) != tr.isDead(r) || letters[r] > 1 {
			tr.t.Errorf("%v has %d dead letters", r, letters[r])
		}
	}

	tr.mu.Lock()
	tr.replaying = true
	tr.mu.Unlock()

	for dead, err := range tr.admin.Groups().DeadRecords(tr.t.Context(), group) {
		tr.must(err)
		tr.must(tr.admin.Groups().Replay(tr.t.Context(), group, dead))
	}

	tr.awaitIdle()
	tr.checkRuns()
}

// checkSubscription checks what a reader gets after all short TTLs have ended.
func (tr *trial) checkSubscription() {
	time.Sleep(shortTTL)

	got := tr.read(tr.topics...)
	for _, r := range tr.records {
		want := 1
		if r.transaction == aborted || r.ttl == shortTTL || tr.isReplaced(r, tr.compacted) {
			want = 0
		}

		if got[r] != want {
			tr.t.Errorf("a subscription gets %v %d times, want %d", r, got[r], want)
		}
	}
}

// read returns how often each record is in the topics.
func (tr *trial) read(topics ...string) map[*record]int {
	ctx := tr.t.Context()
	sub, err := tr.admin.Subscribe(ctx, client.SubscribeOptions{Topics: topics, From: client.Earliest(), StopAtEnd: true})
	tr.must(err)
	defer sub.Close()

	counts := map[*record]int{}
	for {
		m, err := sub.Next(ctx)
		if errors.Is(err, io.EOF) {
			return counts
		}
		tr.must(err)

		counts[tr.recordOf(m)]++
	}
}

// checkFullQueue fills the queue. The jobs that are waiting in it must count toward its limit.
func (tr *trial) checkFullQueue() {
	tr.fill()

	waiting := 0
	for _, r := range tr.records {
		if r.topic == normalTopic && r.due != dueLate && r.transaction != aborted && r.ttl != shortTTL {
			waiting++
		}
	}

	if waiting != queueLimit {
		tr.t.Errorf("the queue is full with %d jobs, want %d", waiting, queueLimit)
	}
}

// checkEmptyQueue checks that nothing which the workers have left behind counts toward the limit.
func (tr *trial) checkEmptyQueue() {
	if accepted := tr.fill(); accepted != queueLimit {
		tr.t.Errorf("the finished queue accepts %d jobs, want %d", accepted, queueLimit)
	}
}

// fill publishes plain jobs until the queue refuses one.
func (tr *trial) fill() (accepted int) {
	for ; accepted <= queueLimit; accepted++ {
		r := tr.newRecord(job{}, fmt.Sprint("filler ", len(tr.records)))

		err := tr.publish(r)
		if errors.Is(err, client.ErrOverloaded) {
			break
		}
		tr.must(err)

		tr.records = append(tr.records, r)
	}
	return accepted
}
