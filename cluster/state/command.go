package state

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// A command:
//
//	+---------+------+--------------------------------+
//	| version | kind | msgpack array of the kind's    |
//	| 0x01    |      | fields, in the struct's order  |
//	+---------+------+--------------------------------+
//
// The fields of a kind and their allowed values never change, because replicas with different releases must get the
// same results. A change needs a new kind. The exception is that topics and groups can get new settings: each setting
// has a number, and names the cluster version that added it.
//
// The version byte is the version of format.Command that added the kind.

// kind says what a command does. Values are stable for ever.
type kind byte

const (
	kindInit              kind = 1
	kindPublish           kind = 2
	kindCreateTopic       kind = 3
	kindAlterTopic        kind = 4
	kindDeleteTopic       kind = 5
	kindSetPolicy         kind = 6
	kindRevoke            kind = 7
	kindRotateSegment     kind = 8
	kindTrim              kind = 9
	kindSetMember         kind = 10
	kindRemoveMember      kind = 11
	kindSetEncryptionKey  kind = 12
	kindSetTicketKey      kind = 13
	kindRecover           kind = 14
	kindCreateGroup       kind = 15
	kindAlterGroup        kind = 16
	kindResetGroup        kind = 17
	kindDeleteGroup       kind = 18
	kindSettle            kind = 19
	kindReplayDead        kind = 20
	kindPurgeDead         kind = 21
	kindSchedule          kind = 23
	kindPublishScheduled  kind = 24
	kindCancelScheduled   kind = 25
	kindPostponeScheduled kind = 26
	kindRequeueScheduled  kind = 30
	kindAdvanceTime       kind = 33
	kindCreateToken       kind = 34
	kindIssueCertificate  kind = 35
	kindMerge             kind = 38
	kindMarkClean         kind = 42
	kindFinalizeUpgrade   kind = 44
	kindPlainPublish      kind = 48
	kindDetachLeases      kind = 50
	kindSetKafkaAddress   kind = 51
	kindSetGeneration     kind = 54
	kindCommitOffsets     kind = 55
	kindDeleteKafkaGroup  kind = 56
	kindDeleteOffsets     kind = 85
	kindProduce           kind = 52
	kindCreateTopics      kind = 57
	kindPauseGroup        kind = 58
	kindBeginErase        kind = 59
	kindEndErase          kind = 60
	kindSetMemory         kind = 63
	kindRemoveToken       kind = 70
	kindRevokeSince       kind = 71
	kindReplaceMember     kind = 79
	kindInitTransactions  kind = 90
	kindAddToTransaction  kind = 91
	kindStageOffsets      kind = 92
	kindEndTransaction    kind = 93
	kindAbortTransaction  kind = 94
	kindSetStandby        kind = 105
	kindAddFence          kind = 110
	kindSettleFence       kind = 111
	kindUnfence           kind = 112
	kindPurgeTopic        kind = 120
	kindResetOffsets      kind = 121
	kindBeginTiering      kind = 130
	kindChangeTiers       kind = 131
	kindChangeGCSnapshots kind = 132
	kindSettleSkipped     kind = 133
	kindGiveUpRecords     kind = 134
	kindBeginWriter       kind = 135
	kindResumeDeletions   kind = 136
	kindSettleAndPostpone kind = 139

	kindCreateAttachedGroup kind = 140
	kindAlterAttachedGroup  kind = 141
	kindAttachGroup         kind = 142
	kindDetachGroup         kind = 143
	kindReviewQueue         kind = 144

	kindBeginImport  kind = 172
	kindAppendImport kind = 173
	kindEndImport    kind = 174
	kindAbortImport  kind = 175

	kindStagePositions kind = 178

	kindUntracedPublish  kind = 160
	kindUntracedSchedule kind = 161

	kindCertifiedSchedule    kind = 162
	kindSetReadmittingPolicy kind = 163
	kindSetKafkaLeaders      kind = 164

	kindUnprotectTopic kind = 170

	kindChangeConsumers      kind = 181
	kindSetCheckedGeneration kind = 182
	kindPruneGroup           kind = 183

	kindIssueLimitedCertificate kind = 190
)

// command is what an entry holds. Its fields method lists the fields for writing and reading.
type command interface {
	fields(f *codec.Fields)
}

// handler says how the commands of one kind are read and applied.
type handler struct {
	name        string         // a description for people
	commandType reflect.Type   // the Go type of the commands
	empty       func() command // makes a command to read into
	apply       func(m *Machine, c command, e *Effects) Result
	flags       flags
	since       format.ClusterVersion // the cluster version that added the kind

	// change is set for administrative commands, and describes one. It returns nil if that command is routine.
	change func(command) *DescribedChange

	// node is set for commands in which a node describes itself, and returns the id of that node.
	node func(command) string

	// Publishes are read in place, without copying anything out of the entry. They have these two instead of empty and
	// apply.
	checkInPlace func(body []byte) error
	applyInPlace func(m *Machine, body []byte, e *Effects) (Result, error)
}

// flags are the yes-or-no columns of handlers.
type flags uint8

const (
	// tried marks the commands that Try can check in a dry run. A dry run has its own copy of the view, which handlers may
	// change freely. But it shares the partitions and the usage with the real machine, so handlers must return before they
	// change those if Machine.dryRun is set. Publishes are not tried, because their outcome depends on earlier publishes
	// that are still in flight.
	tried flags = 1 << iota

	aboutData // see IsAboutData
	costly    // see IsCostly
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
	kindCertifiedSchedule: inPlace("schedule a record", decodeCertifiedSchedule, (*scheduleMachine).schedule),
	kindSetReadmittingPolicy: change(ActionSetPolicy, (*Machine).onSetReadmittingPolicy, tried,
		func(c *SetReadmittingPolicy) *DescribedChange { return changeOf("", c.By) }),
	kindSetKafkaLeaders: handle("set the leaders of Kafka's partitions", (*Machine).onSetKafkaLeaders, 0),
}

// addedInVersion3 has the commands that 5971154b has added.
var addedInVersion3 = map[kind]handler{
	kindIssueLimitedCertificate: change("issue a certificate", (*certificateMachine).onIssueLimitedCertificate, tried,
		(*IssueLimitedCertificate).describe),
}

// addedInVersion2 has the commands that 0.2.0 has added. Like addedInVersion1, it never gets another row.
var addedInVersion2 = map[kind]handler{
	kindUntracedPublish:  inPlace("plain publish", decodeUntracedPublish, (*producerMachine).plainPublish),
	kindUntracedSchedule: inPlace("schedule a record", decodeUntracedSchedule, (*scheduleMachine).schedule),

	kindBeginTiering:      handle("begin the tier", (*tierMachine).onBeginTiering, 0),
	kindChangeTiers:       handle("change tiers", (*tierMachine).onChangeTiers, 0),
	kindChangeGCSnapshots: handle("change the GC snapshots of the tier", (*tierMachine).onChangeGCSnapshots, 0),
	kindBeginWriter:       handle("begin a writer of the bucket", (*tierMachine).onBeginWriter, 0),
	kindGiveUpRecords: change("give up tiered records", (*tierMachine).onGiveUpRecords, 0,
		func(c *GiveUpRecords) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindResumeDeletions: change("resume deletions in the bucket", (*tierMachine).onResumeDeletions, 0,
		func(c *ResumeDeletions) *DescribedChange { return changeOf("", c.By) }),

	kindUnprotectTopic: change("unprotect a topic", (*topicMachine).onUnprotectTopic, tried,
		func(c *UnprotectTopic) *DescribedChange { return changeOf(c.Name, c.By) }),

	kindChangeConsumers: handle("change members of a Kafka group",
		(*kafkaGroupMachine).onChangeConsumers, tried|aboutData),
	kindSetCheckedGeneration: handle("store a checked generation",
		(*kafkaGroupMachine).onSetCheckedGeneration, tried|aboutData),

	kindPruneGroup: change(ActionPruneGroup, (*importMachine).onPruneGroup, tried|costly,
		func(c *PruneGroup) *DescribedChange { return changeOf(c.Name, c.By) }),

	kindStagePositions: handle("stage positions of groups", (*importMachine).onStagePositions, 0),

	kindAppendImport: handle("import records", (*importMachine).append, 0),
	kindEndImport:    handle("end an import", (*importMachine).end, costly),
	kindBeginImport: change(ActionBeginImport, (*importMachine).begin, tried|costly,
		func(c *BeginImport) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindAbortImport: change("abort the restore of a topic", (*importMachine).abort, costly,
		func(c *AbortImport) *DescribedChange { return changeOf(c.Name, c.By) }),

	kindSettleAndPostpone: handle("settle and postpone deliveries", (*groupMachine).onSettleAndPostpone, aboutData),

	kindAttachGroup: handle("attach a group", (*queueMachine).onAttachGroup, tried|aboutData|costly),
	kindReviewQueue: handle("review a queue", (*queueMachine).onReviewQueue, tried|aboutData),
	kindCreateAttachedGroup: change("create a group", (*groupMachine).onCreateAttachedGroup, tried|aboutData|costly,
		func(c *CreateAttachedGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindAlterAttachedGroup: change("alter a group", (*groupMachine).onAlterAttachedGroup, tried|costly,
		func(c *AlterAttachedGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindDetachGroup: change("detach a group", (*queueMachine).onDetachGroup, tried,
		func(c *DetachGroup) *DescribedChange { return changeOf(c.Group+" from "+c.Queue, c.By) }),
	kindSettleSkipped: handle("settle skipped records", (*groupMachine).onSettleSkipped, aboutData),
}

// addedInVersion1 has the commands of 0.1.0. It never gets another row, because a node of that release stops at a
// command that it does not know.
var addedInVersion1 = map[kind]handler{
	kindPublish: undecoded("publish", checkPublish, (*producerMachine).publish),
	kindProduce: undecoded("produce", checkProduce, (*producerMachine).produce),

	kindPlainPublish: inPlace("plain publish", decodePlainPublish, (*producerMachine).plainPublish),
	kindSchedule:     inPlace("schedule a record", decodeSchedule, (*scheduleMachine).schedule),

	kindSettle:       handle("settle deliveries", (*groupMachine).onSettle, aboutData),
	kindDetachLeases: handle("detach leases", (*groupMachine).onDetachLeases, aboutData),
	kindSetGeneration: handle("store a generation of a Kafka group",
		(*kafkaGroupMachine).onSetGeneration, tried|aboutData),
	kindCommitOffsets: handle("commit offsets", (*kafkaGroupMachine).onCommitOffsets, tried|aboutData),
	kindInitTransactions: handle("initialise a transactional producer",
		(*transactionMachine).onInitTransactions, aboutData),
	kindAddToTransaction:  handle("add to a transaction", (*transactionMachine).onAddToTransaction, aboutData),
	kindStageOffsets:      handle("commit offsets in a transaction", (*transactionMachine).onStageOffsets, aboutData),
	kindEndTransaction:    handle("end a transaction", (*transactionMachine).onEndTransaction, aboutData),
	kindPublishScheduled:  handle("publish a scheduled record", (*scheduleMachine).onPublishScheduled, aboutData),
	kindPostponeScheduled: handle("postpone a scheduled record", (*scheduleMachine).onPostponeScheduled, aboutData),
	kindRequeueScheduled:  handle("requeue a scheduled record", (*scheduleMachine).onRequeueScheduled, aboutData),

	kindInit:             handle("name the cluster", (*Machine).onInit, 0),
	kindRotateSegment:    handle("rotate the segment", (*segmentMachine).onRotateSegment, 0),
	kindTrim:             handle("trim partitions", (*topicMachine).onTrim, 0),
	kindMerge:            handle("merge segments", (*segmentMachine).onMerge, 0),
	kindMarkClean:        handle("mark partitions as compacted", (*segmentMachine).onMarkClean, 0),
	kindEndErase:         handle("end erasing", (*segmentMachine).onEndErase, 0),
	kindAdvanceTime:      handle("advance log time", (*Machine).onAdvanceTime, 0),
	kindSetMember:        handle("add or change a node", (*memberMachine).onSetMember, 0),
	kindSetStandby:       handle("add a standby", (*memberMachine).onSetStandby, 0),
	kindSetEncryptionKey: handle("set the key of a node", (*memberMachine).onSetEncryptionKey, 0),
	kindSetTicketKey:     handle("add a ticket key", (*memberMachine).onSetTicketKey, 0),
	kindRecover:          handle("recover the cluster", (*Machine).onRecover, 0),
	kindSettleFence:      handle("settle a fence", (*Machine).onSettleFence, 0),

	kindSetKafkaAddress: ofNode("set the Kafka address of a node", (*memberMachine).onSetKafkaAddress,
		func(c *SetKafkaAddress) string { return c.Node }),
	kindSetMemory: ofNode("set the memory of a node", (*memberMachine).onSetMemory,
		func(c *SetMemory) string { return c.Node }),

	kindAddFence: change("fence a cluster", (*Machine).onAddFence, tried,
		func(c *AddFence) *DescribedChange { return changeOf(c.Old, c.By) }),
	kindUnfence: change("undo a fence", (*Machine).onUnfence, 0,
		func(c *Unfence) *DescribedChange { return changeOf("", c.By) }),
	kindCreateTopic: change("create a topic", (*topicMachine).onCreateTopic, tried|aboutData,
		func(c *CreateTopic) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindCreateTopics: change("create topics", (*topicMachine).onCreateTopics, tried|aboutData,
		(*CreateTopics).describe),
	kindAlterTopic: change("alter a topic", (*topicMachine).onAlterTopic, tried|costly,
		func(c *AlterTopic) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindDeleteTopic: change(ActionDeleteTopic, (*topicMachine).onDeleteTopic, tried|costly,
		func(c *DeleteTopic) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindPurgeTopic: change(ActionPurgeTopic, (*topicMachine).onPurgeTopic, tried|costly,
		func(c *PurgeTopic) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindBeginErase: change("begin to erase", (*segmentMachine).onBeginErase, 0,
		func(c *BeginErase) *DescribedChange { return unlessRoutine("", c.By) }),
	kindAbortTransaction: change("abort a transaction", (*transactionMachine).onAbortTransaction, aboutData,
		func(c *AbortTransaction) *DescribedChange { return unlessRoutine(c.ID, c.By) }),
	kindCancelScheduled: change("cancel a scheduled record", (*scheduleMachine).onCancelScheduled, tried|aboutData,
		func(c *CancelScheduled) *DescribedChange { return unlessRoutine(fmt.Sprint(c.ID), c.Admin) }),
	kindCreateGroup: change("create a group", (*groupMachine).onCreateGroup, tried|aboutData|costly,
		func(c *CreateGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindAlterGroup: change("alter a group", (*groupMachine).onAlterGroup, tried|costly,
		func(c *AlterGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindPauseGroup: change("pause or resume a group", (*groupMachine).onPauseGroup, tried,
		func(c *PauseGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindResetGroup: change("reset a group", (*groupMachine).onResetGroup, tried|costly,
		func(c *ResetGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindDeleteGroup: change(ActionDeleteGroup, (*groupMachine).onDeleteGroup, tried|costly,
		func(c *DeleteGroup) *DescribedChange { return changeOf(c.Name, c.By) }),
	kindDeleteKafkaGroup: change(ActionDeleteKafkaGroup, (*kafkaGroupMachine).onDeleteKafkaGroup, tried|costly,
		func(c *DeleteKafkaGroup) *DescribedChange { return changeOf(c.Group, c.By) }),
	kindResetOffsets: change("reset a Kafka group", (*kafkaGroupMachine).onResetOffsets, tried,
		func(c *ResetOffsets) *DescribedChange { return changeOf(c.Group, c.By) }),
	kindDeleteOffsets: change("delete offsets of a Kafka group", (*kafkaGroupMachine).onDeleteOffsets, tried,
		func(c *DeleteOffsets) *DescribedChange { return changeOf(c.Group, c.By) }),
	kindReplayDead: change("replay dead records", (*groupMachine).onReplayDead, tried,
		func(c *ReplayDead) *DescribedChange { return changeOf(c.Group, c.By) }),
	kindPurgeDead: change("purge dead records", (*groupMachine).onPurgeDead, tried|costly,
		func(c *PurgeDead) *DescribedChange { return changeOf(c.Group, c.By) }),
	kindSetPolicy: change(ActionSetPolicy, (*Machine).onSetPolicy, tried,
		func(c *SetPolicy) *DescribedChange { return changeOf("", c.By) }),
	kindRevoke: change("revoke", (*certificateMachine).onRevoke, tried,
		(*Revoke).describe),
	kindRevokeSince: change("revoke descendants", (*certificateMachine).onRevokeSince, tried,
		func(c *RevokeSince) *DescribedChange { return changeOf(cmp.Or(c.Entry.Value, "undo"), c.By) }),
	kindCreateToken: change("create a token", (*certificateMachine).onCreateToken, tried,
		func(c *CreateToken) *DescribedChange { return changeOf(c.Token.Principal, c.Token.Creator.Principal) }),
	kindRemoveToken: change("remove a token", (*certificateMachine).onRemoveToken, tried,
		func(c *RemoveToken) *DescribedChange { return changeOf((&Token{Hash: c.Hash}).ID(), c.By) }),
	kindIssueCertificate: change("issue a certificate", (*certificateMachine).onIssueCertificate, tried,
		(*IssueCertificate).describe),
	kindRemoveMember: change("remove a node", (*memberMachine).onRemoveMember, 0,
		func(c *RemoveMember) *DescribedChange { return changeOf(c.Node, c.By) }),
	kindReplaceMember: change("replace the disk of a node", (*memberMachine).onReplaceMember, 0,
		func(c *ReplaceMember) *DescribedChange { return changeOf(c.Node, c.By) }),
	kindFinalizeUpgrade: change("finalize an upgrade", (*Machine).onFinalizeUpgrade, 0,
		func(c *FinalizeUpgrade) *DescribedChange { return changeOf("", "") }),
}

// pointerTo constrains a type to be *C and a command, so that generic code can allocate a C.
type pointerTo[C any] interface {
	*C
	command
}

// handle makes the row of a command type.
func handle[S subject[S], C any, P pointerTo[C]](name string, on func(S, P, *Effects) Result, f flags) handler {
	return handler{
		name:        name,
		flags:       f,
		commandType: reflect.TypeFor[P](),
		empty:       func() command { return P(new(C)) },
		apply:       func(m *Machine, c command, e *Effects) Result { return on(subjectOf[S](m), c.(P), e) },
	}
}

// inPlace makes the row of a publish whose decoder copies no records.
func inPlace[S subject[S], C any](name string, decode func([]byte) (C, error),
	on func(S, C, *Effects) Result) handler {
	return handler{
		name:  name,
		flags: aboutData,
		checkInPlace: func(body []byte) error {
			_, err := decode(body)
			return err
		},
		applyInPlace: func(m *Machine, body []byte, e *Effects) (Result, error) {
			c, err := decode(body)
			if err != nil {
				return Result{}, err
			}
			return on(subjectOf[S](m), c, e), nil
		},
	}
}

// undecoded makes the row of a publish whose handler decodes the command itself.
func undecoded(name string, check func([]byte) error,
	on func(*producerMachine, []byte, *Effects) (Result, error)) handler {
	return handler{
		name:         name,
		flags:        aboutData,
		checkInPlace: check,
		applyInPlace: func(m *Machine, body []byte, e *Effects) (Result, error) { return on(&m.producers, body, e) },
	}
}

// change makes the row of an administrative change.
func change[S subject[S], C any, P pointerTo[C]](name string, on func(S, P, *Effects) Result, f flags,
	describe func(P) *DescribedChange) handler {
	h := handle(name, on, f)
	h.change = func(c command) *DescribedChange { return describe(c.(P)) }
	return h
}

// ofNode makes the row of a command in which a node describes itself.
func ofNode[S subject[S], C any, P pointerTo[C]](name string, on func(S, P, *Effects) Result,
	node func(P) string) handler {
	h := handle(name, on, 0)
	h.node = func(c command) string { return node(c.(P)) }
	return h
}

// rowOf returns the row of an encoded command, which is empty for an unknown kind.
func rowOf(cmd []byte) *handler { return &handlers[CommandKind(cmd)] }

// CommandSince returns the cluster version that added a kind of command, or 0 if this program does not know the kind.
func CommandSince(kind byte) format.ClusterVersion { return handlers[kind].since }

// version returns the version of format.Command that added the kind.
func (k kind) version() byte { return format.Command.At(handlers[k].since) }

// IsAboutData reports whether a command is one that programs cause when they publish and consume, including the
// creation of topics and groups. Such a command administers nothing, and deletes nothing that was published.
func IsAboutData(cmd []byte) bool { return rowOf(cmd).flags&aboutData != 0 }

// IsCostly reports whether a client's command can take far more work than its size suggests, because it visits many
// topics, groups or cursors.
func IsCostly(cmd []byte) bool { return rowOf(cmd).flags&costly != 0 }

// NeedsNoVote reports whether a non-voting node may send a command to the leader. It may send commands about data,
// commands about itself, and those that its backups and encryption keys need. None of them administers the cluster.
func NeedsNoVote(cmd []byte, node string) bool {
	if k := kind(CommandKind(cmd)); IsAboutData(cmd) || k == kindRotateSegment || k == kindBeginErase {
		return true
	}

	if c := decodeIssue(cmd); c != nil { // A standby that issues certificates renews its own.
		return c.Previous.Principal == c.Certificate.Principal && pathOf(c.Certificate.Principal) == "broker/"+node
	}

	described, ok := DescribedNode(cmd)
	return ok && described == node
}

// ServesClient reports whether a command is about data, or issues a certificate to a client.
func ServesClient(cmd []byte) bool {
	c := decodeIssue(cmd)
	return IsAboutData(cmd) || c != nil && !strings.HasPrefix(pathOf(c.Certificate.Principal), "broker/")
}

// decodeIssue decodes a command that issues a certificate. It returns nil for a malformed command, or any other.
func decodeIssue(cmd []byte) *IssueCertificate {
	var c IssueLimitedCertificate
	var err error

	switch k := kind(CommandKind(cmd)); k {
	case kindIssueCertificate:
		err = decode(cmd[2:], k, &c.IssueCertificate)
	case kindIssueLimitedCertificate:
		err = decode(cmd[2:], k, &c)
	default:
		return nil
	}

	if err != nil {
		return nil
	}
	return &c.IssueCertificate
}

// pathOf returns what follows the trust domain in a principal.
func pathOf(principal string) string {
	_, path, _ := strings.Cut(strings.TrimPrefix(principal, "spiffe://"), "/")
	return path
}

// DescribedNode returns the node that describes itself in a command. ok is false for any other command.
func DescribedNode(cmd []byte) (node string, ok bool) {
	h := rowOf(cmd)
	if h.node == nil {
		return "", false
	}

	c := h.empty()
	if decode(cmd[2:], kind(cmd[1]), c) != nil {
		return "", false
	}
	return h.node(c), true
}

// handlerOf finds the row of a kind.
func handlerOf(k kind) (*handler, error) {
	switch {
	case k == 0:
		return nil, fmt.Errorf("%w: command kind 0", ErrMalformed)
	case handlers[k].name == "":
		return nil, fmt.Errorf("command kind %d is unknown: %w", k, ErrVersion)
	}
	return &handlers[k], nil
}

// Encode encodes a command that has a type in handlers. Publishes have their own functions, such as AppendPublish.
func Encode(c command) []byte {
	k := slices.IndexFunc(handlers[:], func(h handler) bool { return h.commandType == reflect.TypeOf(c) })
	if k < 0 {
		panic(fmt.Sprintf("%T is not a command", c))
	}
	return encode(kind(k), c)
}

func encode(k kind, c command) []byte {
	return codec.AppendStruct([]byte{k.version(), byte(k)}, c.fields)
}

// decode reads the fields of a command, which must be exactly those that c has.
func decode(body []byte, k kind, c command) error {
	if err := codec.ReadStruct(body, c.fields); err != nil {
		return fmt.Errorf("%w: command kind %d: %w", ErrMalformed, k, err)
	}
	return checkClusterVersion(c)
}

// appendHead starts a command of n fields. Only publishes, which are encoded by hand, need it.
func appendHead(dst []byte, k kind, n int) []byte {
	return codec.AppendArray(append(dst, k.version(), byte(k)), n)
}

// splitHead checks version and size and returns kind and fields.
func splitHead(cmd []byte) (kind, []byte, error) {
	if len(cmd) < 2 {
		return 0, nil, fmt.Errorf("%w: a command of %d bytes", ErrMalformed, len(cmd))
	}

	version, k := cmd[0], kind(cmd[1])

	// An unknown kind may come with any version that this program knows. handlerOf then reports it as newer, so that
	// the node stops and does not skip what other nodes apply.
	unknown := handlers[k].since == 0 && version >= 1 && version <= format.Command.Newest()
	if version != k.version() && !unknown {
		return 0, nil, versionError(version)
	}

	return k, cmd[2:], nil
}

// Check reports whether Apply can read cmd. The leader calls it before it proposes a command, because Apply would
// refuse a malformed one and stop at a newer one.
func Check(cmd []byte) error {
	k, body, err := splitHead(cmd)
	if err != nil {
		return err
	}

	h, err := handlerOf(k)
	switch {
	case err != nil:
		return err
	case h.checkInPlace != nil:
		return h.checkInPlace(body)
	}
	return decode(body, k, h.empty())
}

// CommandRecover is the kind of Recover. It is never proposed: a tool writes it into the log of a stopped node.
const CommandRecover = uint64(kindRecover)

// CommandKind returns the kind of an encoded command, or 0 if there is none.
func CommandKind(cmd []byte) uint64 {
	if len(cmd) < 2 {
		return 0
	}
	return uint64(cmd[1])
}

// IsPublish reports whether a command is a publish of any kind, or imports records.
func IsPublish(cmd []byte) bool {
	k := kind(CommandKind(cmd))
	return k == kindPublish || k == kindSchedule || k == kindPlainPublish || k == kindProduce ||
		k == kindUntracedPublish || k == kindUntracedSchedule || k == kindCertifiedSchedule || k == kindAppendImport
}

// applyCommand applies one command. A malformed command changes nothing and gets StatusInvalid. That is deterministic,
// because the checksum of its entry proves that all nodes have the same bytes. Only a command of a newer version is an
// error, since other nodes may be able to apply it.
func (m *Machine) applyCommand(cmd []byte, e *Effects) (Result, error) {
	r, err := m.dispatch(cmd, e)
	if errors.Is(err, ErrMalformed) {
		return Result{Status: StatusInvalid, Text: err.Error()}, nil
	}
	return r, err
}

// dispatch decodes a command and calls the handler of its kind.
func (m *Machine) dispatch(cmd []byte, e *Effects) (Result, error) {
	k, body, err := splitHead(cmd)
	if err != nil {
		return Result{}, err
	}

	h, err := handlerOf(k)
	switch {
	case err != nil:
		return Result{}, err
	case h.applyInPlace != nil:
		return h.applyInPlace(m, body, e)
	}

	c := h.empty()
	if err := decode(body, k, c); err != nil {
		return Result{}, err
	}
	return h.apply(m, c, e), nil
}
