package batch

import (
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// Every imported batch with records has an Origin with one of these reasons. They tell readers that the origin is the
// word of the importer, and not that of the broker.
const (
	ReasonRestored = "restored"
	restoredPrefix = ReasonRestored + ": " // precedes the own reason of a dead letter
)

// importGrowthBytes is more than Import adds to a batch: an origin without its publisher, which only changes its place.
const importGrowthBytes = 400

// ImportSize is what a parsed batch counts for in the limits of an import: its stored size with unpacked records, and
// room for an origin.
func ImportSize(b *Batch) int {
	return len(b.Raw) - len(b.Records) + UnpackedLen(b.Records) + importGrowthBytes
}

// IsRestoredDeadLetter reports whether the reason marks a dead letter as imported. An importer cannot avoid that mark.
func (o *Origin) IsRestoredDeadLetter() bool { return strings.HasPrefix(o.Reason, restoredPrefix) }

// Import converts the batches that a client has taken from a backup. It trusts neither their headers nor their records.
type Import struct {
	From, To  topic.Name // the topic's name in the backup, and its name from now on
	Partition uint32     // the number of the partition
	Limits    Limits
}

// Header validates the records of a parsed batch, and returns the header to store them with. That has neither publisher
// nor producer. The error is a *LimitError or *FormatError.
func (i *Import) Header(b *Batch) (Meta, error) {
	m := Meta{BaseOffset: b.BaseOffset, Count: b.Count, TimeMs: b.TimeMs, Removed: b.Removed}
	if b.Len() == 0 {
		if len(b.Records) > 0 || b.Count > emptyCountMax {
			return m, &FormatError{"empty batch", errors.New("it has records, or too many offsets")}
		}

		m.Flags = b.Flags & Void
		return m, nil
	}

	info, err := i.scan(b)
	if err != nil {
		return m, err
	}

	m.Flags = info.Flags
	m.MinTTLMs = info.MinTTLMs
	m.MaxEventMs = info.MaxEventMs
	m.Origin = i.origin(&b.Meta)

	// A header may switch off what its records say: a dead letter does not expire, and a topic with the setting
	// append_time ignores event times.
	if b.MinTTLMs == 0 {
		m.Flags &^= HasTTL | SameTTL
		m.MinTTLMs = 0
	}
	if b.Flags&HasEventTime == 0 {
		m.Flags &^= HasEventTime | LacksEventTime
		m.MaxEventMs = 0
	}

	return m, nil
}

// StoredSize returns the size that a parsed batch has once an identity has imported it, or a few bytes more.
func (i *Import) StoredSize(b *Batch, importer string) int {
	m := b.Meta
	m.Publisher = importer
	m.BaseSequence = 0
	if b.Len() > 0 {
		m.Origin = i.origin(&b.Meta)
	}

	// Only the cluster knows these numbers.
	m.Partition = math.MaxUint32
	m.PolicyVersion = math.MaxUint16

	var room [512]byte
	return headerAt + len(appendHeader(room[:0], &m)) + len(b.Records)
}

// scan validates the records, and compares their number with the header.
func (i *Import) scan(b *Batch) (Info, error) {
	if int64(b.Count) > int64(i.Limits.Records) {
		return Info{}, &LimitError{"batch records", int(b.Count), i.Limits.Records}
	}

	// Only a compressed blob has a placeholder for each removed record.
	want := b.Len()
	if IsCompressed(b.Records) {
		want = b.Count
	}

	info, err := Scan(b.Records, i.Limits)
	if err == nil && info.Count != want {
		err = &FormatError{"batch", fmt.Errorf("it has %d records, but its header says %d", info.Count, want)}
	}

	return info, err
}

// origin returns the origin of an imported batch, which names its first publisher.
func (i *Import) origin(m *Meta) *Origin {
	// A dead letter keeps the topic that it came from, because only the readers of that topic may see it.
	if m.IsDeadLetterIn(i.From) {
		o := *m.Origin
		reason := restoredPrefix + strings.TrimPrefix(o.Reason, restoredPrefix)
		o.Reason = strings.ToValidUTF8(reason[:min(len(reason), reasonBytesMax)], "")
		return &o
	}

	// Any other record gets the new name, so that its readers need no right on the old one.
	o := &Origin{Topic: string(i.To), Partition: i.Partition, Offset: m.BaseOffset, TimeMs: m.TimeMs,
		Publisher: m.Publisher, SPKI: m.SPKI, Reason: ReasonRestored}
	if m.Origin != nil {
		o.Publisher = m.Origin.Publisher
		o.SPKI = m.Origin.SPKI
	}

	return o
}
