package kafkasession

import (
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
)

// finishedJobs returns the jobs of a queue that a part leaves out, so that a new or reset group does not run them
// again. A fetch names no group, so only the identity tells a group's consumer from a subscriber.
func (f *fetching) finishedJobs(t *topicstate.Topic, p *FetchPart) groupstate.FinishedJobs {
	if !p.inQueue {
		return nil
	}

	view := f.caller.Node.Replica.View()
	jobs := view.FinishedForKafka(p.id)
	hasAnyAhead := len(jobs) > 0 && jobs[len(jobs)-1].End > p.first
	if !hasAnyAhead || !view.ReadsInKafkaGroup(t.Name, string(f.caller.Peer.Principal)) {
		return nil
	}
	return jobs
}

// passFinished moves a part past the finished jobs at its position, without reading them.
func (f *fetching) passFinished(p *FetchPart) {
	p.next = max(p.next, min(f.finished.Pass(p.next), p.until))
}
