package state

import (
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/waxwing-mq/waxwing/internal/codec"
)

// A command:
//
//	+---------+------+--------------------------------+
//	| version | kind | msgpack array of the kind's    |
//	| 0x01    |      | fields, in the struct's order  |
//	+---------+------+--------------------------------+
//
// A kind never changes its fields, nor the values that they may have: both decide results. A change needs a new kind.
// Only the settings of topics and groups can be added to: each has a number, and the cluster version that added it.
// A command carries the version of format.Command that added its kind.
const commandVersion = 1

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
)

// command is what an entry holds. Its fields method lists the fields for writing and reading.
type command interface {
	fields(f *codec.Fields)
}

// handler says how the commands of one kind are read and applied.
type handler struct {
	name  string         // for people
	is    reflect.Type   // of its commands
	empty func() command // makes a command to read into
	apply func(m *Machine, c command, e *Effects) Result

	// Publishes are read in place, without copying anything out of the entry. They have these two instead of empty and
	// apply.
	checkInPlace func(body []byte) error
	applyInPlace func(m *Machine, body []byte, e *Effects) (Result, error)
}

// handlers is the one table of commands: kind -> type -> apply.
var handlers = [...]handler{
	kindInit:              handle("name the cluster", (*Machine).onInit),
	kindPublish:           {name: "publish", checkInPlace: checkPublish, applyInPlace: (*Machine).publish},
	kindProduce:           {name: "produce", checkInPlace: checkProduce, applyInPlace: (*Machine).produce},
	kindCreateTopic:       handle("create a topic", (*Machine).onCreateTopic),
	kindCreateTopics:      handle("create topics", (*Machine).onCreateTopics),
	kindAlterTopic:        handle("alter a topic", (*Machine).onAlterTopic),
	kindDeleteTopic:       handle("delete a topic", (*Machine).onDeleteTopic),
	kindSetPolicy:         handle("set the policy", (*Machine).onSetPolicy),
	kindRevoke:            handle("revoke", (*Machine).onRevoke),
	kindRotateSegment:     handle("rotate the segment", (*Machine).onRotateSegment),
	kindTrim:              handle("trim partitions", (*Machine).onTrim),
	kindSetMember:         handle("add or change a node", (*Machine).onSetMember),
	kindRemoveMember:      handle("remove a node", (*Machine).onRemoveMember),
	kindReplaceMember:     handle("replace the disk of a node", (*Machine).onReplaceMember),
	kindSetStandby:        handle("add a standby", (*Machine).onSetStandby),
	kindSetEncryptionKey:  handle("set the key of a node", (*Machine).onSetEncryptionKey),
	kindSetKafkaAddress:   handle("set the Kafka address of a node", (*Machine).onSetKafkaAddress),
	kindSetMemory:         handle("set the memory of a node", (*Machine).onSetMemory),
	kindSetTicketKey:      handle("add a ticket key", (*Machine).onSetTicketKey),
	kindRecover:           handle("recover the cluster", (*Machine).onRecover),
	kindCreateGroup:       handle("create a group", (*Machine).onCreateGroup),
	kindAlterGroup:        handle("alter a group", (*Machine).onAlterGroup),
	kindPauseGroup:        handle("pause or resume a group", (*Machine).onPauseGroup),
	kindResetGroup:        handle("reset a group", (*Machine).onResetGroup),
	kindDeleteGroup:       handle("delete a group", (*Machine).onDeleteGroup),
	kindSettle:            handle("settle deliveries", (*Machine).onSettle),
	kindDetachLeases:      handle("detach leases", (*Machine).onDetachLeases),
	kindSetGeneration:     handle("store a generation of a Kafka group", (*Machine).onSetGeneration),
	kindCommitOffsets:     handle("commit offsets", (*Machine).onCommitOffsets),
	kindDeleteKafkaGroup:  handle("delete a Kafka group", (*Machine).onDeleteKafkaGroup),
	kindDeleteOffsets:     handle("delete offsets of a Kafka group", (*Machine).onDeleteOffsets),
	kindInitTransactions:  handle("initialise a transactional producer", (*Machine).onInitTransactions),
	kindAddToTransaction:  handle("add to a transaction", (*Machine).onAddToTransaction),
	kindStageOffsets:      handle("commit offsets in a transaction", (*Machine).onStageOffsets),
	kindEndTransaction:    handle("end a transaction", (*Machine).onEndTransaction),
	kindAbortTransaction:  handle("abort a transaction", (*Machine).onAbortTransaction),
	kindReplayDead:        handle("replay dead records", (*Machine).onReplayDead),
	kindPurgeDead:         handle("purge dead records", (*Machine).onPurgeDead),
	kindSchedule:          {name: "schedule a record", checkInPlace: checkSchedule, applyInPlace: (*Machine).schedule},
	kindPublishScheduled:  handle("publish a scheduled record", (*Machine).onPublishScheduled),
	kindCancelScheduled:   handle("cancel a scheduled record", (*Machine).onCancelScheduled),
	kindPostponeScheduled: handle("postpone a scheduled record", (*Machine).onPostponeScheduled),
	kindRequeueScheduled:  handle("requeue a scheduled record", (*Machine).onRequeueScheduled),
	kindAdvanceTime:       handle("advance log time", (*Machine).onAdvanceTime),
	kindCreateToken:       handle("create a token", (*Machine).onCreateToken),
	kindRemoveToken:       handle("remove a token", (*Machine).onRemoveToken),
	kindRevokeSince:       handle("revoke descendants", (*Machine).onRevokeSince),
	kindIssueCertificate:  handle("issue a certificate", (*Machine).onIssueCertificate),
	kindMerge:             handle("merge segments", (*Machine).onMerge),
	kindBeginErase:        handle("begin to erase", (*Machine).onBeginErase),
	kindEndErase:          handle("end erasing", (*Machine).onEndErase),
	kindMarkClean:         handle("mark partitions as compacted", (*Machine).onMarkClean),
	kindFinalizeUpgrade:   handle("finalize an upgrade", (*Machine).onFinalizeUpgrade),
	kindPlainPublish: {name: "plain publish", checkInPlace: checkPlainPublish,
		applyInPlace: (*Machine).plainPublish},
}

// handle makes the row of a command type.
func handle[C any, P interface {
	*C
	command
}](name string, on func(*Machine, P, *Effects) Result) handler {
	return handler{
		name:  name,
		is:    reflect.TypeFor[P](),
		empty: func() command { return P(new(C)) },
		apply: func(m *Machine, c command, e *Effects) Result { return on(m, c.(P), e) },
	}
}

// handlerOf finds the row of a kind.
func handlerOf(k kind) (*handler, error) {
	switch {
	case k == 0:
		return nil, fmt.Errorf("%w: command kind 0", ErrMalformed)
	case int(k) >= len(handlers) || handlers[k].name == "":
		return nil, fmt.Errorf("command kind %d is unknown: %w", k, ErrVersion)
	}
	return &handlers[k], nil
}

// Encode encodes a command that has a type in handlers. Publishes have their own functions, such as AppendPublish.
func Encode(c command) []byte {
	k := slices.IndexFunc(handlers[:], func(h handler) bool { return h.is == reflect.TypeOf(c) })
	if k < 0 {
		panic(fmt.Sprintf("%T is not a command", c))
	}
	return encode(kind(k), c)
}

func encode(k kind, c command) []byte {
	return codec.AppendStruct([]byte{commandVersion, byte(k)}, c.fields)
}

// decode reads the fields of a command, which must be exactly those that c has.
func decode(body []byte, k kind, c command) error {
	if err := codec.ReadStruct(body, c.fields); err != nil {
		return fmt.Errorf("%w: command kind %d: %w", ErrMalformed, k, err)
	}
	return checkClusterVersion(c)
}

// appendHead starts a publish of n fields.
func appendHead(dst []byte, k kind, n int) []byte {
	return codec.AppendArray(append(dst, commandVersion, byte(k)), n)
}

// splitHead checks version and size and returns kind and fields.
func splitHead(cmd []byte) (kind, []byte, error) {
	switch {
	case len(cmd) < 2:
		return 0, nil, fmt.Errorf("%w: a command of %d bytes", ErrMalformed, len(cmd))
	case cmd[0] != commandVersion:
		return 0, nil, versionError(cmd[0])
	}
	return kind(cmd[1]), cmd[2:], nil
}

// Check reports whether cmd is a command that Apply can read. The leader asks before it proposes a command, because
// Apply refuses the others.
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

// IsPublish reports whether a command is a publish of any kind.
func IsPublish(cmd []byte) bool {
	k := kind(CommandKind(cmd))
	return k == kindPublish || k == kindSchedule || k == kindPlainPublish || k == kindProduce
}

// command applies one command. A command that cannot be read changes nothing and gets StatusInvalid on every node: the
// checksum of its entry proves that all of them have the same bytes. Only a command of a newer version is an error.
func (m *Machine) command(cmd []byte, e *Effects) (Result, error) {
	r, err := m.dispatch(cmd, e)
	if errors.Is(err, ErrMalformed) {
		return Result{Status: StatusInvalid, Text: err.Error()}, nil
	}
	return r, err
}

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
