package manage

import (
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/storage"
)

// finishedReadBytes limits what one description of a queue reads, to learn which finished jobs are removed already.
const finishedReadBytes = 1 << 20

// finishedJobs counts the stored jobs of a queue that one of its groups has finished. A new group would run them again.
// The state does not know which ones are removed, so the count is too high if those lie behind many stored bytes.
func finishedJobs(log *storage.Log, view *state.View, queue *groupstate.Queue) (count uint64) {
	var buf []byte
	bytesLeft := finishedReadBytes

	for _, id := range queue.Partitions {
		finished := queue.Finished(id)
		p, _ := view.Partition(id)

		for at := p.Low; finished > 0 && at < p.RemovedBelow && bytesLeft > 0; {
			var err error
			buf, at, _, err = log.Read(id, at, bytesLeft, buf[:0])
			if err != nil || len(buf) == 0 {
				break // The count stays an upper bound.
			}
			bytesLeft -= len(buf)

			var b batch.Batch
			for rest, err := batch.Parse(buf, &b); err == nil; rest, err = batch.Parse(rest, &b) {
				finished -= min(removedFrom(&b, p), finished)
			}
		}

		count += finished
	}

	return count
}

// removedFrom counts the removed records of a batch, without those that retention has passed.
func removedFrom(b *batch.Batch, p topicstate.Partition) uint64 {
	removed := uint64(b.End() - max(b.BaseOffset, p.Low))
	offsets := b.Offsets()
	for range b.Len() {
		if offsets.Next() >= p.Low {
			removed--
		}
	}
	return removed
}
