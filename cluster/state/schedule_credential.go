package state

import (
	"fmt"
	"unique"

	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// A Schedule with a Credential has a kind of its own, which wraps the usual fields:
//
//	[credential, untraced digest or zeros, [the fields of kindSchedule]]
const certifiedFields = 3

// CredentialBytesMax is the limit of Schedule.Credential.
const CredentialBytesMax = 64 << 10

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

func decodeCertifiedSchedule(body []byte) (schedule, error) {
	c := codec.NewCursor(body)
	if c.Array(certifiedFields) != certifiedFields {
		c.Fail(codec.ErrCount)
	}

	credential := c.Bin(CredentialBytesMax)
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

// sharedCredential is a Schedule.Credential. All records of one certificate share its memory. The zero value is none.
type sharedCredential = unique.Handle[string]

func shareCredential(encoded []byte) sharedCredential {
	if len(encoded) == 0 {
		return sharedCredential{}
	}
	return unique.Make(string(encoded))
}

// Credential returns the Schedule.Credential of the record, or "" if it had none.
func (s *Scheduled) Credential() string {
	if s.credential == (sharedCredential{}) {
		return ""
	}
	return s.credential.Value()
}

// credentialItem gives a scheduled record its credential in a checkpoint. Credentials are numbered in the order of
// their first use, and only that item has the bytes.
type credentialItem struct {
	record  topic.Offset
	number  uint64
	encoded []byte
}

func (it *credentialItem) fields(f *codec.Fields) {
	codec.UintMax(f, &it.record, idMax)
	codec.Uint(f, &it.number)
	f.BinInPlace(&it.encoded, CredentialBytesMax)
}

func (v *scheduleView) writeCredentials(w *chunkWriter) {
	items := func(yield func(*credentialItem) bool) {
		numbers := map[sharedCredential]uint64{}
		for s := range v.Schedule(0) {
			if s.Credential() == "" {
				continue
			}

			number, written := numbers[s.credential]
			item := &credentialItem{record: s.ID, number: number}
			if !written {
				item.number = uint64(len(numbers))
				item.encoded = []byte(s.Credential())
				numbers[s.credential] = item.number
			}
			if !yield(item) {
				return
			}
		}
	}

	addAll(w, chunkCredentials, items, func(it *credentialItem) itemFields { return it.fields })
}

func (sm *scheduleMachine) readCredential(r *restorer, c *codec.Cursor) error {
	var item credentialItem
	if !read(c, item.fields) {
		return nil
	}

	if len(item.encoded) > 0 {
		r.credentials = append(r.credentials, shareCredential(item.encoded))
	}

	s, exists := sm.ScheduledRecord(item.record)
	if !exists || s.Credential() != "" || item.number >= uint64(len(r.credentials)) {
		return checkpointError("the credential of scheduled record %d is unknown or out of place", item.record)
	}

	s.credential = r.credentials[item.number] // No view has the record yet.
	return nil
}
