package state

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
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

// command is what an entry holds. Its Fields method lists the fields for writing and reading.
type command interface {
	Fields(f *codec.Fields)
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
func decodeIssue(cmd []byte) *certstate.IssueCertificate {
	var c certstate.IssueLimitedCertificate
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
	return codec.AppendStruct([]byte{k.version(), byte(k)}, c.Fields)
}

// decode reads the fields of a command, which must be exactly those that c has.
func decode(body []byte, k kind, c command) error {
	if err := codec.ReadStruct(body, c.Fields); err != nil {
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
func (m *Machine) applyCommand(cmd []byte, e *apply.Effects) (apply.Result, error) {
	r, err := m.dispatch(cmd, e)
	if errors.Is(err, ErrMalformed) {
		return apply.Result{Status: apply.StatusInvalid, Text: err.Error()}, nil
	}
	return r, err
}

// dispatch decodes a command and calls the handler of its kind.
func (m *Machine) dispatch(cmd []byte, e *apply.Effects) (apply.Result, error) {
	k, body, err := splitHead(cmd)
	if err != nil {
		return apply.Result{}, err
	}

	h, err := handlerOf(k)
	switch {
	case err != nil:
		return apply.Result{}, err
	case h.applyInPlace != nil:
		return h.applyInPlace(m, body, e)
	}

	c := h.empty()
	if err := decode(body, k, c); err != nil {
		return apply.Result{}, err
	}
	return h.apply(m, c, e), nil
}
