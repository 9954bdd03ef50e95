package protocol

import "github.com/waxwing-mq/waxwing/protocol/topic"

// frameSlack is the room in a frame besides a batch of the maximum size: for the other fields, or for headers of stored
// batches.
const frameSlack = 64 << 10

// RecordBytesMax is the highest value that a broker's limits for records and batches can have. All limits for messages
// with records follow from it.
const RecordBytesMax = 16 << 20

// AtomicBytes returns the most bytes that the records of an atomic publish may have together: RecordBytes or 1 MiB,
// whichever is more, but not more than BatchBytes.
func (l *Limits) AtomicBytes() int { return int(min(l.BatchBytes, max(atomicBytes, l.RecordBytes))) }

// CursorsMax is the most cursors in a SUBSCRIBE, and the most partitions in its answer.
const CursorsMax = 10_000

// HelloBytesMax limits the first frame of a connection, when the broker does not know the client yet.
const HelloBytesMax = 8 << 10

// BrokerFrameBytesMax is the largest frame that a broker sends to a client. Every client must accept that size.
const BrokerFrameBytesMax = RecordBytesMax + 1<<20

// DefaultLimits are the limits of a broker with the default configuration and enough memory.
func DefaultLimits() Limits {
	return Limits{
		FrameBytes:    8<<20 + frameSlack,
		BatchBytes:    8 << 20,
		RecordBytes:   8 << 20,
		BatchRecords:  65535,
		WindowBytes:   8 << 20,
		Subscriptions: 256,
	}
}

// Limits of fields, in bytes or counts.
const (
	versionsMax        = 16
	featuresMax        = 32
	featureBytes       = 64
	nameBytes          = topic.NodeBytesMax // client names, short texts
	textBytes          = 4096               // error and event texts
	identityBytes      = topic.PrincipalBytesMax
	addressBytes       = 512
	encryptionKeyBytes = 32
	patternsMax        = 64
	snapshotBytes      = 1 << 20
	ruleBytes          = 512
)
