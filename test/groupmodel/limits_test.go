package groupmodel

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

const (
	limitRecords = 8
	limitBytes   = 24 << 10 // for max_bytes, and for the storage quota in the policy

	floodJobBytes    = 2000        // too small to be compressed
	jobOverheadBytes = 400         // at most, for its batch and for the removed jobs next to it
	quotaFreeingTime = time.Minute // for a full quota to get back the space of finished jobs
	resumeTime       = time.Second // for a full queue to accept publishes after workers have made room
)

// limitedQueue is the model of a queue with max_records, max_bytes or a storage quota. Its groups exist from the start
// and are never reset, so only a publish adds to the jobs that it needs. It deletes no job to make room.
type limitedQueue struct {
	hasQuota bool
	refused  map[*record]bool
}

var limitActions = []action{
	{weight: 6, do: (*scenario).flood, calm: true},
	{weight: 1, do: (*scenario).activateGroups},
	{weight: 1, do: inGroup((*scenario).stopMember)},
	{weight: 1, do: inGroup((*scenario).togglePause)},
	{weight: 1, do: inGroup((*scenario).replayDead)},
	{weight: 1, do: inGroup((*scenario).purgeDead)},
}

// startLimitedQueue starts a scenario whose jobs soon exceed a limit, unless only the unfinished ones count.
func startLimitedQueue(w *world) *scenario {
	d := dice{rand.New(rand.NewPCG(w.seed, scenariosPerSeed+1))}
	s := &scenario{world: w, dice: d, name: "limited", ackWait: 2 * time.Second}
	s.limits = &limitedQueue{refused: map[*record]bool{}}
	s.spec = client.TopicSpec{Queue: true, Partitions: pick[uint32](d, 1, 1, 2)}

	switch w.seed % 3 {
	case 0:
		s.spec.MaxRecords = limitRecords
	case 1:
		s.spec.MaxBytes = limitBytes
	case 2:
		s.name = "quota"
		s.limits.hasQuota = true
	}
	s.topic = "jobs." + s.name + ".secret"

	s.noteSettings("queue: %d partitions, max_records %d, max_bytes %d, quota %v", s.spec.Partitions, s.spec.MaxRecords,
		s.spec.MaxBytes, s.limits.hasQuota)
	clienttest.Check(w.t, clienttest.ErrOf(w.admin.Topics().Create(w.t.Context(), s.topic, s.spec)))

	for range pick(d, 1, 1, 2) {
		s.createGroup()
	}
	s.activateGroups()
	return s
}

// flood publishes a job that gives trouble, and then others, slowly enough for idle members to finish each.
func (s *scenario) flood() {
	// Over HTTPS a refusal is visible, while the libraries would wait.
	web := webtest.DialHTTP1(s.t, s.anyNode(), "admin")
	defer web.Transport.CloseIdleConnections()

	for i := range pick(s.dice, 3, 24) {
		r := &record{marked: true, size: pick(s.dice, 10, floodJobBytes, floodJobBytes), behaviour: succeeds,
			sent: time.Now(), place: place{offset: -1}}
		if i == 0 {
			r.behaviour = pick(s.dice, rejects, rejects, fails, postpones)
			r.badRuns = pick(s.dice, 1, 2)
		}

		s.announce(r)
		if !s.sendWithinLimits(web, r) {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// sendWithinLimits publishes a record, and reports whether it is stored. A refusal must be retryable, and may last only
// while unfinished jobs fill a limit.
func (s *scenario) sendWithinLimits(web *webtest.Client, r *record) bool {
	patience := resumeTime
	if s.limits.hasQuota {
		patience = quotaFreeingTime
	}

	for began := time.Now(); ; time.Sleep(resumeTime) {
		response := web.Do("POST", "/v1/topics/"+s.topic+"/records", string(bodyOf(r)), "Waxwing-Header-Marked", "true")
		if response.Status == http.StatusOK {
			var ack client.Ack
			response.Decode(&ack)
			s.locked(func() { s.report(s.checkRoom(ack.Partition)) })
			s.confirm(r, place{ack.Partition, ack.Offset}, "over HTTPS")
			return true
		}

		var mayBeFull bool
		s.locked(func() { mayBeFull = s.mayBeFull() })

		switch {
		case response.Status != http.StatusTooManyRequests || response.Header.Get("Retry-After") == "":
			s.report(fmt.Errorf("a refusal is retryable: got %d %s", response.Status, response.Body))
		case mayBeFull:
			s.logf("the queue refuses #%d", r.id)
		case time.Since(began) >= patience:
			s.report(fmt.Errorf("finished and dead jobs fill no limit: there is room, but: %s", response.Body))
		default:
			continue
		}

		s.locked(func() { s.limits.refused[r] = true })
		return false
	}
}

// checkRoom fails if a partition was certainly full when it accepted a record. The caller holds the lock.
func (s *scenario) checkRoom(partition uint32) error {
	var records, bytes uint64
	for _, r := range s.records {
		isWaiting := func(g *group) bool {
			j := g.jobs[r.id]
			return j.status == open && j.runs == 0 && g.maxDeliver == 0 // A lost delivery could make it dead.
		}
		if r.confirmed && r.partition == partition && slices.ContainsFunc(s.groups, isWaiting) {
			records++
			bytes += uint64(r.size)
		}
	}

	if s.reachesLimit(records, bytes) {
		return fmt.Errorf("a full queue refuses: partition %d has accepted a job behind %d with %d bytes", partition,
			records, bytes)
	}
	return nil
}

// mayBeFull reports whether unfinished jobs may fill a limit. The caller holds the lock.
func (s *scenario) mayBeFull() bool {
	if s.limits.hasQuota {
		return s.neededBytes() >= limitBytes/2 // The stored bytes are only an estimate.
	}

	var records, bytes uint64
	for _, r := range s.records {
		isOpen := func(g *group) bool { return g.jobs[r.id].status == open }
		if r.confirmed && slices.ContainsFunc(s.groups, isOpen) {
			records++
			bytes += uint64(r.size + jobOverheadBytes)
		}
	}
	return s.reachesLimit(records, bytes)
}

func (s *scenario) reachesLimit(records, bytes uint64) bool {
	return s.spec.MaxRecords > 0 && records >= s.spec.MaxRecords || s.spec.MaxBytes > 0 && bytes >= s.spec.MaxBytes
}

// mayNeed reports whether the queue may still have to keep a record. The caller holds the lock.
func (s *scenario) mayNeed(r *record) bool {
	return !s.limits.refused[r] && slices.ContainsFunc(s.groups, func(g *group) bool {
		status := g.jobs[r.id].status
		return status != acknowledged && status != dismissed
	})
}

// neededBytes returns an upper bound for the size of the needed records. The caller holds the lock.
func (s *scenario) neededBytes() (bytes uint64) {
	for _, r := range s.records {
		if s.mayNeed(r) {
			bytes += uint64(r.size + jobOverheadBytes)
		}
	}
	return bytes
}
