package client

import (
	"time"

	"github.com/waxwing-mq/waxwing/protocol/batch"
)

// Message is a record as it was delivered. Its slices share memory with the other
// messages of its batch: they may be kept, but not written to, and one message kept
// for long keeps about a batch (256 KiB) alive; clone what you keep.
type Message struct {
	Topic       string
	Partition   uint32
	Incarnation uint64 // tells topics of the same name apart
	Offset      int64
	Time        time.Time // when the broker appended it

	Record // as it was published

	// Publisher is the identity whose certificate published the record. The broker
	// stamps it; a publisher cannot choose it.
	Publisher string
	// PublisherSPKI is the SHA-256 of that certificate's public key.
	PublisherSPKI [32]byte
	// PolicyVersion is the version of the policy that allowed it.
	PolicyVersion uint64

	// Origin says from where the broker has moved the record, as it does with a dead letter. It is nil for a record that
	// was published directly. The Publisher of a dead letter is the member that rejected the record.
	//
	// Only the Origin of a dead letter names another topic. If its Reason begins with "restored", Publisher has restored
	// the record from a backup, and the Origin is that identity's word.
	Origin *Origin
}

// Origin is where a record was before the broker moved it.
type Origin struct {
	Topic         string
	Partition     uint32
	Offset        int64
	Time          time.Time // when it was appended there
	Publisher     string    // who published it, as the broker stamped it then
	PublisherSPKI [32]byte
	Reason        string // why it was moved
	Attempts      uint64 // how often it had been delivered
}

func originOf(o *batch.Origin) *Origin {
	if o == nil {
		return nil
	}
	return &Origin{o.Topic, o.Partition, int64(o.Offset), timeOf(o.TimeMs), o.Publisher, o.SPKI, o.Reason, o.Count}
}
