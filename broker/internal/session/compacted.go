package session

import (
	"github.com/waxwing-mq/waxwing/broker/internal/request"
	"github.com/waxwing-mq/waxwing/internal/state"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// checkCompacted refuses records that a compacted topic cannot have.
func checkCompacted(t *state.Topic, info batch.Info) *request.Error {
	switch {
	case t.Spec.Compact && info.Keys < info.Count:
		return request.Invalid("topic %s is compacted, so every record needs a key; %d of %d in this batch have none",
			t.Name, info.Count-info.Keys, info.Count)
	case t.Spec.Compact && info.MinTTLMs > 0:
		return request.Invalid("topic %s is compacted, so its records can have no time to live; delete a key with a "+
			"tombstone, or set the topic's max_age", t.Name)
	}
	return nil
}
