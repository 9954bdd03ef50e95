package session

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/broker/internal/apierror"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// recordRule is one reason to refuse a record. Its text holds for every record that breaks it, so that neither the work
// nor the answer grows by a text for each record.
type recordRule struct {
	isBroken func(batch.Traits) bool
	code     protocol.Code
	text     string
}

// recordRules returns what checkBatch and checkBlob demand of each record for a topic.
func recordRules(n *Node, t *topicstate.Topic, limits batch.Limits) []recordRule {
	awaitsClock := n.Replica.AwaitsClockAcceptance()
	topicBytes := t.Spec.MaxMessageBytes
	return []recordRule{
		{func(r batch.Traits) bool { return r.Headers > limits.Headers() }, protocol.CodeTooLarge,
			fmt.Sprintf("the record has more than %d headers; send fewer", limits.Headers())},
		{func(r batch.Traits) bool { return r.HasReservedHeader }, protocol.CodeInvalid,
			fmt.Sprintf("names of headers that begin with %q are reserved; rename the header", batch.ReservedPrefix)},
		{func(r batch.Traits) bool { return r.Bytes > limits.RecordBytes }, protocol.CodeTooLarge,
			fmt.Sprintf("the record has more than the cluster's limit of %d bytes; send less", limits.RecordBytes)},
		{func(r batch.Traits) bool { return limits.EventMs != 0 && r.EventMs > limits.EventMs }, protocol.CodeInvalid,
			"event time: " + batch.ErrEventAhead.Error()},
		{func(r batch.Traits) bool { return t.Spec.Compact && !r.HasKey }, protocol.CodeInvalid, needsKeyText(t)},
		{func(r batch.Traits) bool { return t.Spec.Compact && r.HasTTL }, protocol.CodeInvalid, noTTLText(t)},
		{func(r batch.Traits) bool { return awaitsClock && r.HasTTL }, protocol.CodeInvalid, awaitsClockText},
		{func(r batch.Traits) bool { return topicBytes > 0 && uint64(r.Bytes) > topicBytes }, protocol.CodeTooLarge,
			fmt.Sprintf("the record is too large: max_message_bytes (max.message.bytes) of topic %s is %d; send less, or "+
				"raise it", t.Name, topicBytes)},
	}
}

// nameRefusedRecords adds to the error of a batch which of its records the topic does not take. A client then needs
// only one more attempt for the others. Batches that pass their checks do not pay for this search.
func nameRefusedRecords(n *Node, t *topicstate.Topic, m *protocol.PublishBatch, fail *apierror.Error) *apierror.Error {
	if code := fail.Code(); m.Count < 2 || code != protocol.CodeInvalid && code != protocol.CodeTooLarge {
		return fail
	}

	limits := n.batchLimits(t)
	rules := recordRules(n, t, limits)
	refused := make([]protocol.RefusedRecords, len(rules))
	for i, rule := range rules {
		refused[i] = protocol.RefusedRecords{Code: rule.code, Text: rule.text}
	}

	err := batch.Inspect(m.Records, limits, func(position uint32, record batch.Traits) {
		broken := slices.IndexFunc(rules, func(rule recordRule) bool { return rule.isBroken(record) })
		if broken >= 0 {
			refused[broken].Add(position)
		}
	})
	if err != nil {
		return fail // The blob as a whole is at fault.
	}

	return fail.WithRefused(slices.DeleteFunc(refused, func(r protocol.RefusedRecords) bool { return r.Positions == nil }))
}
