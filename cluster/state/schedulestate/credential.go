package schedulestate

import (
	"unique"

	"github.com/waxwing-mq/waxwing/cluster/internal/checkpoint"
	"github.com/waxwing-mq/waxwing/cluster/state/field"
	"github.com/waxwing-mq/waxwing/internal/codec"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// CredentialBytesMax is the limit of Schedule.Credential.
const CredentialBytesMax = 64 << 10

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

func (it *credentialItem) Fields(f *codec.Fields) {
	codec.UintMax(f, &it.record, field.IDMax)
	codec.Uint(f, &it.number)
	f.BinInPlace(&it.encoded, CredentialBytesMax)
}

// WriteCredentials writes the chunks of credentials.
func (v *ScheduleView) WriteCredentials(w *checkpoint.Writer) {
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

	checkpoint.AddAll(w, checkpoint.Credentials, items, func(it *credentialItem) checkpoint.Item { return it.Fields })
}

// ReadCredential reads an item of the chunks of credentials.
func (r *Reader) ReadCredential(c *codec.Cursor) error {
	var item credentialItem
	if !checkpoint.Read(c, item.Fields) {
		return nil
	}

	if len(item.encoded) > 0 {
		r.credentials = append(r.credentials, shareCredential(item.encoded))
	}

	s, exists := r.m.ScheduledRecord(item.record)
	if !exists || s.Credential() != "" || item.number >= uint64(len(r.credentials)) {
		return checkpoint.Errorf("the credential of scheduled record %d is unknown or out of place", item.record)
	}

	s.credential = r.credentials[item.number] // No view has the record yet.
	return nil
}
