package state

import (
	"encoding/binary"

	"github.com/waxwing-mq/waxwing/internal/format"
)

// View is the state after one raft index. It is immutable: any goroutine may keep and read it, and nobody may change
// what it returns.
//
// It embeds one part for each subject, with the queries that need only that part. Its own methods span subjects.
type View struct {
	topicView
	transactionView
	groupView
	kafkaGroupView
	queueView
	scheduleView
	certificateView
	memberView
	segmentView
	tierView
	importView

	applied       uint64
	chain         Chain
	segmentChains []Chain // the oldest first; never changed in place
	timeMs        int64
	advances      []Advance // the oldest first; never changed in place

	clusterID      string
	clusterNumber  uint16 // a restore or recovery changes the id, but not the number
	epoch          Epoch
	ancestors      []*Ancestor // the oldest first; never changed in place
	clusterVersion format.ClusterVersion
	fencing        Fencing

	policy       PolicyDoc
	readmissions []Readmission // never changed in place
	largestBatch int
	skipped      []Skipped // by index; never changed in place
}

// freeze prepares v for being copied: later changes of v or of the copy do not affect the other. It must reach every
// tree of the view.
func (v *View) freeze() {
	v.topicView.freeze()
	v.transactionView.freeze()
	v.groupView.freeze()
	v.kafkaGroupView.freeze()
	v.scheduleView.freeze()
	v.certificateView.freeze()
	v.memberView.freeze()
	v.importView.freeze()
	v.attachments.freeze()
}

// Applied is the raft index of the last applied entry.
func (v *View) Applied() uint64 { return v.applied }

// TimeMs is the log time: the highest time of an entry so far, unix ms.
func (v *View) TimeMs() int64 { return v.timeMs }

// ClusterID is the id that Init set, or "".
func (v *View) ClusterID() string { return v.clusterID }

// pairKey is a key that sorts by a, then by b.
func pairKey(a, b uint64) string {
	return string(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(make([]byte, 0, 16), a), b))
}
