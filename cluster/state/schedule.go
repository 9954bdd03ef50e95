package state

import (
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
	"github.com/waxwing-mq/waxwing/cluster/state/schedulestate"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// ScheduleAheadMax is how far after log time a record may be due, in ms.
const ScheduleAheadMax = 366 * 24 * 60 * 60 * 1000

// Schedule stores one record until it is due. Publish names the target partition. But its epoch and sequence belong to
// the schedule: one sequence numbers all scheduled records of a producer, whatever their targets.
//
// In the result, Offset is the id of the record and DueMs the time when it is due. DueMs is 0 if the command is a
// repeat and the record is no longer scheduled.
type Schedule struct {
	DueMs   int64  // log time; if it is 0, DelayMs applies
	DelayMs uint64 // after the time of the entry
	Publish producerstate.Publish

	Key, Digest, UntracedDigest [16]byte // as in PlainPublish

	// Credential describes the publisher's certificate for the leader that delivers the record; see package authz. It must
	// be empty without feature.Credentials.
	Credential []byte
}

// PublishScheduled appends a scheduled record to its target and removes it from the schedule, in one entry.
type PublishScheduled struct {
	ID            topic.Offset
	PolicyVersion uint64 // the policy that allows it now
	Info          batch.Info
	SPKI          [32]byte
	Records       []byte
}

func (c *PublishScheduled) Fields(f *codec.Fields) {
	codec.UintMax(f, &c.ID, math.MaxInt64)
	codec.Uint(f, &c.PolicyVersion)
	field.Info(f, &c.Info)
	f.Fixed(c.SPKI[:])
	f.BinInPlace(&c.Records, math.MaxInt32)
	f.Require(len(c.Records) > 0, codec.ErrRange)
}

// RequeueScheduled moves a scheduled record to the end of the schedule, by appending a copy. The schedule can only be
// trimmed from the front, so the record would otherwise keep later ones on disk that were published long ago.
type RequeueScheduled PublishScheduled

func (c *RequeueScheduled) Fields(f *codec.Fields) { (*PublishScheduled)(c).Fields(f) }

const scheduleFields = 5

// ScheduleOverheadBytes is the most that AppendSchedule adds to principal, records and credential.
const ScheduleOverheadBytes = PublishOverheadBytes + BatchOverheadBytes + 9 + 9 + 2*18 + 2*5 + untracedOverheadBytes

// AppendSchedule encodes c.
func AppendSchedule(dst []byte, c *Schedule) []byte {
	dst = appendScheduleHead(dst, c)
	dst = codec.AppendUint(dst, uint64(c.DueMs))
	dst = codec.AppendBin(codec.AppendBin(codec.AppendUint(dst, c.DelayMs), c.Key[:]), c.Digest[:])
	return codec.AppendBin(dst, AppendPublish(nil, &c.Publish)[2:])
}

// A Schedule with a Credential has a kind of its own, which wraps the usual fields:
//
//	[credential, untraced digest or zeros, [the fields of kindSchedule]]
const certifiedFields = 3

// appendScheduleHead begins a Schedule, in the oldest kind that has all of its fields.
func appendScheduleHead(dst []byte, c *Schedule) []byte {
	if len(c.Credential) == 0 {
		return appendKeyedHead(dst, kindSchedule, kindUntracedSchedule, scheduleFields, c.UntracedDigest)
	}

	dst = appendHead(dst, kindCertifiedSchedule, certifiedFields)
	dst = codec.AppendBin(dst, c.Credential)
	dst = codec.AppendBin(dst, c.UntracedDigest[:])
	return codec.AppendArray(dst, scheduleFields)
}

// schedule is a decoded Schedule that points into the entry.
type schedule struct {
	producerstate.Publish
	dueMs   int64
	delayMs int64

	key, digest, untracedDigest [16]byte
	credential                  []byte
}

// decodeSchedule reads a Schedule without copying its record.
func decodeSchedule(body []byte) (s schedule, err error) {
	c := codec.NewCursor(body)
	if c.Array(scheduleFields) != scheduleFields {
		c.Fail(codec.ErrCount)
	}

	s.dueMs = int64(c.UintMax(field.TimeMsMax))
	s.delayMs = int64(c.UintMax(field.TimeMsMax))
	keyBytes := copy(s.key[:], c.Bin(len(s.key)))
	digestBytes := copy(s.digest[:], c.Bin(len(s.digest)))
	if keyBytes != len(s.key) || digestBytes != len(s.digest) {
		c.Fail(codec.ErrShort)
	}

	// The last field is an encoded Publish, without its version and kind.
	inner := c.Bin(len(body))
	if c.Err() == nil && len(c.Rest()) > 0 {
		c.Fail(codec.ErrTrailing)
	}
	if err := c.Err(); err != nil {
		return s, fmt.Errorf("%w: schedule: %w", ErrMalformed, err)
	}
	if err := readPublish(&s.Publish, inner); err != nil {
		return s, err
	}

	// Each scheduled record has its own id and can be cancelled alone, so a command carries exactly one.
	if len(s.Batches) != 1 || s.Batches[0].Info.Count != 1 {
		return s, fmt.Errorf("%w: several records wait as one", ErrMalformed)
	}
	return s, nil
}

func decodeCertifiedSchedule(body []byte) (schedule, error) {
	c := codec.NewCursor(body)
	if c.Array(certifiedFields) != certifiedFields {
		c.Fail(codec.ErrCount)
	}

	credential := c.Bin(schedulestate.CredentialBytesMax)
	if len(credential) == 0 {
		c.Fail(codec.ErrRange)
	}

	var untraced [16]byte
	c.Fixed(untraced[:])
	if c.Err() != nil {
		return schedule{}, fmt.Errorf("%w: credential: %w", ErrMalformed, c.Err())
	}

	s, err := decodeSchedule(c.Rest())
	s.credential = credential
	s.untracedDigest = untraced
	return s, err
}

func decodeUntracedSchedule(body []byte) (schedule, error) {
	untraced, rest, err := cutUntraced(body)
	if err != nil {
		return schedule{}, err
	}

	c, err := decodeSchedule(rest)
	c.untracedDigest = untraced
	return c, err
}
