package state

import (
	"cmp"
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/cluster/state/policystate"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/cluster/state/segmentstate"
	"github.com/waxwing-mq/waxwing/cluster/state/txnstate"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// handlers is the table of all commands, indexed by kind. If people use a command to destroy or administer something,
// make its row with the function change, so that the archive lists it.
var handlers = tableOf(map[format.ClusterVersion]map[kind]handler{
	1: addedInVersion1,
	2: addedInVersion2,
	3: addedInVersion3,
	4: addedInVersion4,
})

// tableOf indexes the rows by their kind, and notes the cluster version in each.
func tableOf(versions map[format.ClusterVersion]map[kind]handler) (table [256]handler) {
	for version, rows := range versions {
		for k, row := range rows {
			if table[k].since != 0 {
				panic(fmt.Sprintf("cluster versions %d and %d both add command kind %d", table[k].since, version, k))
			}

			row.since = version
			table[k] = row
		}
	}

	return table
}

// addedInVersion4 has the commands that 0.4.0 adds. Only this table may get new rows.
var addedInVersion4 = map[kind]handler{
	kindCertifiedSchedule: inPlace("schedule a record", decodeCertifiedSchedule, (*Machine).onSchedule),
	kindSetReadmittingPolicy: change(ActionSetPolicy, (*policystate.Machine).SetReadmittingPolicy, 0,
		func(c *policystate.SetReadmittingPolicy) *DescribedChange { return changeOf("", c.By) }),
	kindSetKafkaLeaders: handle("set the leaders of Kafka's partitions", (*memberstate.Machine).SetKafkaLeaders, 0),
}

// addedInVersion3 has the commands that 5971154b has added.
var addedInVersion3 = map[kind]handler{
	kindIssueLimitedCertificate: change("issue a certificate", (*certstate.Machine).IssueLimitedCertificate, 0,
		func(c *certstate.IssueLimitedCertificate) *DescribedChange { return describeIssue(&c.IssueCertificate) }),
}

// addedInVersion2 has the commands that 0.2.0 has added. Like addedInVersion1, it never gets another row.
var addedInVersion2 = map[kind]handler{
	kindUntracedPublish:  inPlace("plain publish", decodeUntracedPublish, (*producerstate.Machine).PlainPublish),
	kindUntracedSchedule: inPlace("schedule a record", decodeUntracedSchedule, (*Machine).onSchedule),

	kindBeginTiering:      handle("begin the tier", (*Machine).onBeginTiering, 0),
	kindChangeTiers:       handle("change tiers", (*Machine).onChangeTiers, 0),
	kindChangeGCSnapshots: handle("change the GC snapshots of the tier", (*Machine).onChangeGCSnapshots, 0),
	kindBeginWriter:       handle("begin a writer of the bucket", (*Machine).onBeginWriter, 0),
	kindGiveUpRecords: change("give up tiered records", (*Machine).onGiveUpRecords, 0,
		func(c *GiveUpRecords) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindResumeDeletions: change("resume deletions in the bucket", (*Machine).onResumeDeletions, 0,
		func(c *ResumeDeletions) *DescribedChange { return changeOf("", c.By) }),

	kindUnprotectTopic: change("unprotect a topic", (*Machine).onUnprotectTopic, 0,
		func(c *UnprotectTopic) *DescribedChange { return changeOf(c.Name, c.By) }),

	kindChangeConsumers: handle("change members of a Kafka group",
		(*groupstate.Machine).ChangeConsumers, aboutData),
	kindSetCheckedGeneration: handle("store a checked generation",
		(*groupstate.Machine).SetCheckedGeneration, aboutData),

	kindPruneGroup: change(ActionPruneGroup, (*Machine).onPruneGroup, costly,
		func(c *PruneGroup) *DescribedChange { return changeOf(c.Name, c.By) }),

	kindStagePositions: handle("stage positions of groups", (*Machine).onStagePositions, 0),

	kindAppendImport: handle("import records", (*Machine).onAppendImport, 0),
	kindEndImport:    handle("end an import", (*Machine).onEndImport, costly),
	kindBeginImport: change(ActionBeginImport, (*Machine).onBeginImport, costly,
		func(c *BeginImport) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindAbortImport: change("abort the restore of a topic", (*Machine).onAbortImport, costly,
		func(c *AbortImport) *DescribedChange { return changeOf(c.Name, c.By) }),

	kindSettleAndPostpone: handle("settle and postpone deliveries", (*groupstate.Machine).SettleAndPostpone, aboutData),

	kindAttachGroup: handle("attach a group", (*groupstate.Machine).AttachGroup, aboutData|costly),
	kindReviewQueue: handle("review a queue", (*groupstate.Machine).ReviewQueue, aboutData),
	kindCreateAttachedGroup: change("create a group", (*groupstate.Machine).CreateAttachedGroup, aboutData|costly,
		func(c *groupstate.CreateAttachedGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindAlterAttachedGroup: change("alter a group", (*Machine).onAlterAttachedGroup, costly,
		func(c *groupstate.AlterAttachedGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindDetachGroup: change("detach a group", (*groupstate.Machine).DetachGroup, 0,
		func(c *groupstate.DetachGroup) *DescribedChange { return changeOf(c.Group+" from "+c.Queue, c.By) }),
	kindSettleSkipped: handle("settle skipped records", (*groupstate.Machine).SettleSkipped, aboutData),
}

// addedInVersion1 has the commands of 0.1.0. It never gets another row, because a node of that release stops at a
// command that it does not know.
var addedInVersion1 = map[kind]handler{
	kindPublish: undecoded("publish", checkPublish, (*Machine).publish),
	kindProduce: undecoded("produce", checkProduce, (*Machine).produce),

	kindPlainPublish: inPlace("plain publish", decodePlainPublish, (*producerstate.Machine).PlainPublish),
	kindSchedule:     inPlace("schedule a record", decodeSchedule, (*Machine).onSchedule),

	kindSettle:       handle("settle deliveries", (*groupstate.Machine).Settle, aboutData),
	kindDetachLeases: handle("detach leases", (*groupstate.Machine).DetachLeases, aboutData),
	kindSetGeneration: handle("store a generation of a Kafka group",
		(*Machine).onSetGeneration, aboutData),
	kindCommitOffsets: handle("commit offsets", (*groupstate.Machine).CommitOffsets, aboutData),
	kindInitTransactions: handle("initialise a transactional producer",
		(*Machine).onInitTransactions, aboutData),
	kindAddToTransaction:  handle("add to a transaction", (*txnstate.Machine).AddToTransaction, aboutData),
	kindStageOffsets:      handle("commit offsets in a transaction", (*Machine).onStageOffsets, aboutData),
	kindEndTransaction:    handle("end a transaction", (*Machine).onEndTransaction, aboutData),
	kindPublishScheduled:  handle("publish a scheduled record", (*Machine).onPublishScheduled, aboutData),
	kindPostponeScheduled: handle("postpone a scheduled record", (*schedulestate.Machine).PostponeScheduled, aboutData),
	kindRequeueScheduled:  handle("requeue a scheduled record", (*Machine).onRequeueScheduled, aboutData),

	kindInit:             handle("name the cluster", (*Machine).onInit, 0),
	kindRotateSegment:    handle("rotate the segment", (*Machine).onRotateSegment, 0),
	kindTrim:             handle("trim partitions", (*Machine).onTrim, 0),
	kindMerge:            handle("merge segments", (*Machine).onMerge, 0),
	kindMarkClean:        handle("mark partitions as compacted", (*Machine).onMarkClean, 0),
	kindEndErase:         handle("end erasing", (*segmentstate.Machine).EndErase, 0),
	kindAdvanceTime:      handle("advance log time", (*Machine).onAdvanceTime, 0),
	kindSetMember:        handle("add or change a node", (*memberstate.Machine).SetMember, 0),
	kindSetStandby:       handle("add a standby", (*memberstate.Machine).SetStandby, 0),
	kindSetEncryptionKey: handle("set the key of a node", (*memberstate.Machine).SetEncryptionKey, 0),
	kindSetTicketKey:     handle("add a ticket key", (*memberstate.Machine).SetTicketKey, 0),
	kindRecover:          handle("recover the cluster", (*Machine).onRecover, 0),
	kindSettleFence:      handle("settle a fence", (*Machine).onSettleFence, 0),

	kindSetKafkaAddress: ofNode("set the Kafka address of a node", (*memberstate.Machine).SetKafkaAddress,
		func(c *memberstate.SetKafkaAddress) string { return c.Node }),
	kindSetMemory: ofNode("set the memory of a node", (*memberstate.Machine).SetMemory,
		func(c *memberstate.SetMemory) string { return c.Node }),

	kindAddFence: change("fence a cluster", (*Machine).onAddFence, 0,
		func(c *AddFence) *DescribedChange { return changeOf(c.Old, c.By) }),
	kindUnfence: change("undo a fence", (*Machine).onUnfence, 0,
		func(c *Unfence) *DescribedChange { return changeOf("", c.By) }),
	kindCreateTopic: change("create a topic", (*Machine).onCreateTopic, aboutData,
		func(c *CreateTopic) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindCreateTopics: change("create topics", (*Machine).onCreateTopics, aboutData,
		(*CreateTopics).describe),
	kindAlterTopic: change("alter a topic", (*Machine).onAlterTopic, costly,
		func(c *AlterTopic) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindDeleteTopic: change(ActionDeleteTopic, (*Machine).onDeleteTopic, costly,
		func(c *DeleteTopic) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindPurgeTopic: change(ActionPurgeTopic, (*Machine).onPurgeTopic, costly,
		func(c *PurgeTopic) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindBeginErase: change("begin to erase", (*Machine).onBeginErase, 0,
		func(c *BeginErase) *DescribedChange { return unlessRoutine("", c.By) }),
	kindAbortTransaction: change("abort a transaction", (*Machine).onAbortTransaction, aboutData,
		func(c *txnstate.AbortTransaction) *DescribedChange { return unlessRoutine(c.ID, c.By) }),
	kindCancelScheduled: change("cancel a scheduled record", (*Machine).onCancelScheduled, aboutData,
		func(c *schedulestate.CancelScheduled) *DescribedChange {
			return unlessRoutine(fmt.Sprint(c.ID), c.Admin)
		}),
	kindCreateGroup: change("create a group", (*Machine).onCreateGroup, aboutData|costly,
		func(c *groupstate.CreateGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindAlterGroup: change("alter a group", (*Machine).onAlterGroup, costly,
		func(c *groupstate.AlterGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindPauseGroup: change("pause or resume a group", (*groupstate.Machine).PauseGroup, 0,
		func(c *groupstate.PauseGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindResetGroup: change("reset a group", (*groupstate.Machine).ResetGroup, costly,
		func(c *groupstate.ResetGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindDeleteGroup: change(ActionDeleteGroup, (*groupstate.Machine).DeleteGroup, costly,
		func(c *groupstate.DeleteGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindDeleteKafkaGroup: change(ActionDeleteKafkaGroup, (*groupstate.Machine).DeleteKafkaGroup, costly,
		func(c *groupstate.DeleteKafkaGroup) *DescribedChange { return changeOf(c.Group, c.By) }),
	kindResetOffsets: change("reset a Kafka group", (*groupstate.Machine).ResetOffsets, 0,
		func(c *groupstate.ResetOffsets) *DescribedChange { return changeOf(c.Group, c.By) }),
	kindDeleteOffsets: change("delete offsets of a Kafka group", (*groupstate.Machine).DeleteOffsets, 0,
		func(c *groupstate.DeleteOffsets) *DescribedChange { return changeOf(c.Group, c.By) }),
	kindReplayDead: change("replay dead records", (*groupstate.Machine).ReplayDead, 0,
		func(c *groupstate.ReplayDead) *DescribedChange { return changeOf(c.Group, c.By) }),
	kindPurgeDead: change("purge dead records", (*Machine).onPurgeDead, costly,
		func(c *groupstate.PurgeDead) *DescribedChange { return changeOf(c.Group, c.By) }),
	kindSetPolicy: change(ActionSetPolicy, (*policystate.Machine).SetPolicy, 0,
		func(c *policystate.SetPolicy) *DescribedChange { return changeOf("", c.By) }),
	kindRevoke: change("revoke", (*certstate.Machine).Revoke, 0,
		describeRevoke),
	kindRevokeSince: change("revoke descendants", (*certstate.Machine).RevokeSince, 0,
		func(c *certstate.RevokeSince) *DescribedChange { return changeOf(cmp.Or(c.Entry.Value, "undo"), c.By) }),
	kindCreateToken: change("create a token", (*certstate.Machine).CreateToken, 0,
		func(c *certstate.CreateToken) *DescribedChange {
			return changeOf(c.Token.Principal, c.Token.Creator.Principal)
		}),
	kindRemoveToken: change("remove a token", (*certstate.Machine).RemoveToken, 0,
		func(c *certstate.RemoveToken) *DescribedChange {
			return changeOf((&certstate.Token{Hash: c.Hash}).ID(), c.By)
		}),
	kindIssueCertificate: change("issue a certificate", (*certstate.Machine).IssueCertificate, 0,
		describeIssue),
	kindRemoveMember: change("remove a node", (*memberstate.Machine).RemoveMember, 0,
		func(c *memberstate.RemoveMember) *DescribedChange { return changeOf(c.Node, c.By) }),
	kindReplaceMember: change("replace the disk of a node", (*memberstate.Machine).ReplaceMember, 0,
		func(c *memberstate.ReplaceMember) *DescribedChange { return changeOf(c.Node, c.By) }),
	kindFinalizeUpgrade: change("finalize an upgrade", (*Machine).onFinalizeUpgrade, 0,
		func(c *FinalizeUpgrade) *DescribedChange { return changeOf("", "") }),
}
