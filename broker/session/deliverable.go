package session

import (
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/batch"
	"github.com/waxwing-mq/waxwing/policy"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/topic"
)

// deliverable removes batches in which every record has expired by log time, and dead letters of topics that the client
// may not read. If nothing is left, the client still learns the next offset. The rest is in a format it knows.
func (s *subscription) deliverable(buf []byte) (left []byte, records uint32, err error) {
	left, records, err = batch.RemoveExpired(buf, s.c.Node.Replica.LogTimeMs(), func(from []byte) bool {
		return !s.policy.For(string(s.c.Peer.Principal)).Decide(policy.Subscribe, topic.Name(from)).Allow
	})
	if err == nil {
		left, err = batch.Downgrade(left, s.c.BatchVersion)
	}
	if err == nil {
		return left, records, nil
	}
	if !errors.Is(err, storage.ErrCorrupt) { // the caller does not know the errors of batch
		err = fmt.Errorf("%w: %w", storage.ErrCorrupt, err)
	}
	return left, records, err
}
