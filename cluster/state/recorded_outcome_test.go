package state_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/topicstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
)

// This file turns outcomes into the text that recorded logs store. The labels are written out instead of being taken
// from Go's names, and zero values are omitted. So fields can be renamed or added, but the labels must never change.

// limitFields names the limits that a recorded log can set.
func limitFields(l *apply.Limits) map[string]*int {
	return map[string]*int{
		"topics": &l.Topics, "partitions": &l.Partitions, "topic_partitions": &l.TopicPartitions,
		"producers": &l.Producers, "principal_producers": &l.PrincipalProducers, "windows": &l.Windows,
		"batches": &l.Batches, "idempotent_batches": &l.IdempotentBatches, "policy_bytes": &l.PolicyBytes,
		"revocations": &l.Revocations, "tokens": &l.Tokens, "renewal_chains": &l.RenewalChains,
		"scheduled": &l.Scheduled, "principal_scheduled": &l.PrincipalScheduled,
		"scheduled_bytes": &l.ScheduledBytes, "principal_scheduled_bytes": &l.PrincipalScheduledBytes,
		"transactions": &l.Transactions, "transaction_bytes": &l.TransactionBytes,
		"transactional_ids": &l.TransactionalIDs, "groups": &l.Groups, "group_parked": &l.GroupParked,
		"group_bytes": &l.GroupBytes, "principal_group_bytes": &l.PrincipalGroupBytes,
		"one_group_bytes": &l.OneGroupBytes,
	}
}

// labeled formats pairs of a label and a value, without the zero values and empty lists.
func labeled(pairs ...any) string {
	var words []string
	for pair := range slices.Chunk(pairs, 2) {
		v := reflect.ValueOf(pair[1])
		if v.IsZero() || v.Kind() == reflect.Slice && v.Len() == 0 {
			continue
		}
		words = append(words, fmt.Sprintf("%s=%v", pair[0], pair[1]))
	}
	return strings.Join(words, " ")
}

func resultText(r *apply.Result) string {
	var batches []string
	for _, b := range r.Batches {
		batches = append(batches, labeled("status", b.Status.String(), "offset", b.Offset, "time", b.TimeMs,
			"text", b.Text))
	}

	outcome := txnstate.OutcomeOf(r)
	return labeled("status", r.Status.String(), "created", r.Created, "offset", r.Offset, "time", r.TimeMs,
		"incarnation", r.Incarnation, "policy", r.PolicyVersion, "revocations", r.RevocationVersion, "resets", r.Resets,
		"count", r.Count, "failed_batch", r.FailedBatch, "due", r.DueMs, "memo", r.Memo, "limit", r.Limit,
		"offsets", r.Offsets, "batches", batches, "topic", topicText(r.Topic),
		"transaction", transactionText(outcome.Transaction), "forgotten", transactionText(outcome.Forgotten), "text", r.Text)
}

func topicText(t *topicstate.Topic) string {
	if t == nil {
		return ""
	}

	// The JSON names of the settings are stable API.
	var settings []string
	for field, value := range reflect.ValueOf(t.Spec).Fields() {
		if !value.IsZero() {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			settings = append(settings, labeled(name, value.Interface()))
		}
	}
	slices.Sort(settings)

	return "{" + labeled("name", t.Name, "incarnation", t.Incarnation, "created", t.CreatedMs, "by", t.CreatedBy,
		"settings", settings, "partitions", t.Partitions, "added", t.AddedMs) + "}"
}

func transactionText(t *txnstate.Transaction) string {
	if t == nil {
		return ""
	}

	var partitions []string
	for p := range t.Partitions() {
		partitions = append(partitions, fmt.Sprintf("%d@%d", p.Partition, p.Offset))
	}

	return "{" + labeled("id", t.ID, "owner", t.Owner.Principal, "serial", t.Owner.Serial, "producer", t.Producer,
		"epoch", t.Epoch, "timeout", t.TimeoutMs, "phase", uint8(t.Phase), "changed", t.ChangedMs,
		"index", t.ChangedIndex, "partitions", partitions, "groups", slices.Collect(t.Groups())) + "}"
}

func effectsText(e *apply.Effects) string {
	var appends, trimmed []string
	for _, a := range e.Appends {
		sum := sha256.Sum256(a.Raw)
		appends = append(appends, labeled("partition", a.Partition, "base", a.Base, "count", a.Count,
			"removed", a.Removed, "time", a.TimeMs, "sum", fmt.Sprintf("%x", sum[:4])))
	}
	for _, low := range e.Trimmed {
		trimmed = append(trimmed, fmt.Sprintf("%d@%d", low.Partition, low.Low))
	}

	changed := func(c apply.Change) bool { return e.Change&c != 0 }
	return labeled("appends", appends, "dropped", e.Dropped, "trimmed", trimmed, "rotated", e.SegmentRotated,
		"merged", e.SegmentsMerged, "topics", changed(apply.ChangedTopics), "policy", changed(apply.ChangedPolicy),
		"revocations", changed(apply.ChangedRevocations), "members", changed(apply.ChangedMembers),
		"tickets", changed(apply.ChangedTickets), "groups", changed(apply.ChangedGroups))
}

// usageTexts returns the accounting for each limit. Checkpoints do not store it, so digests do not cover it.
func usageTexts(m *state.Machine) map[string]string {
	texts := map[string]string{}
	for _, use := range m.Uses(math.MaxInt, math.MaxInt, m.View().TimeMs()) {
		// No command depends on this count. It is an estimate for proposers, and can be lower after a restart.
		if use.Limit == apply.LimitKafkaProducers {
			use.All = 0
			use.Most = 0
		}

		// The default for scheduled bytes is lower on 32-bit platforms.
		texts[use.Limit] = labeled("all", use.All, "most", use.Most, "max", min(use.Max, math.MaxInt32),
			"max_each", use.MaxEach)
	}
	return texts
}

// digestText is shortened to keep the logs small.
func digestText(m *state.Machine) string {
	digest := m.Digest()
	return fmt.Sprintf("%x", digest[:8])
}

func checkpointSum(chunks [][]byte) string {
	return fmt.Sprintf("%x", sha256.Sum256(bytes.Join(chunks, nil)))
}
