package state

import (
	"math"
	"time"

	"github.com/waxwing-mq/waxwing/protocol/setting"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

// WindowBatches is how many batches per producer and partition are remembered to recognise repeats. A producer may have
// at most that many unacknowledged.
const WindowBatches = 64

// ProducerTTL is the log time after which an unused producer is forgotten.
const ProducerTTL = 24 * time.Hour

// Limits are the ceilings of the machine. A zero field means its default.
//
// Limits decide results, so they must be the same on every node of a cluster. Programs therefore use the zero value,
// and only tests set them. Lower limits that an operator configures travel inside the commands, such as
// CreateTopic.TopicsMax and SetMemory.
type Limits struct {
	Topics          int // topics; default 200,000
	Partitions      int // partitions of all topics; default 200,000
	TopicPartitions int // partitions of one topic; default 4,096
	Producers       int // producers remembered; default 100,000

	// PrincipalProducers is how many producers one principal can have, so that it cannot push out the producers of all
	// others; default 10,000.
	PrincipalProducers int

	Windows int // (producer, partition) pairs remembered; default 250,000, at least Partitions

	// Batches is how many batches all windows together remember; default 4,000,000. At this limit, the windows of
	// identities above their equal share stop growing.
	Batches int

	PolicyBytes   int // size of the policy document; default 256 KiB
	Revocations   int // entries of the revocation list; default 65,536
	Tokens        int // enrolment tokens that have not expired; default 10,000
	RenewalChains int // issued certificates, without their renewals; default 100,000
	Groups        int // consumer groups; default 50,000
	Scheduled     int // records that wait to be delivered; default 1,000,000

	// PrincipalScheduled is how many scheduled records one principal can have; default half of Scheduled.
	PrincipalScheduled int

	ScheduledBytes          int // total size of the scheduled records; default 8 GiB
	PrincipalScheduledBytes int // the same for one principal; default 1 GiB

	// IdempotentBatches is how many batches are remembered with their idempotency key; default 1,000,000. One principal
	// can have half of them.
	IdempotentBatches int

	// Open transactions (default 100,000), and memory for their partitions and groups and for aborted ranges, in bytes
	// (default 256 MiB). One principal can have half of each.
	Transactions, TransactionBytes int

	// TransactionalIDs is how many ids without an open transaction are remembered; default 160,000. One principal can
	// have half of them.
	TransactionalIDs int

	GroupParked int // parked records of a group in one partition; default 10,000

	// Memory for the cursors of groups and for what they know about single records (Cursor.recordBytes), in bytes: for
	// all groups (default 512 MiB), for the groups that one identity created (default half of it), and for single
	// records in one group (default 32 MiB).
	GroupBytes, PrincipalGroupBytes, OneGroupBytes int
}

// withDefaults fills the zero fields. It raises Windows to at least Partitions, or a producer that writes to every
// partition would evict its own windows.
func (l Limits) withDefaults() Limits {
	fill := func(v *int, def int) {
		if *v <= 0 {
			*v = def
		}
	}

	fill(&l.Topics, 200_000)
	fill(&l.Partitions, 200_000)
	fill(&l.TopicPartitions, setting.PartitionsMax)
	fill(&l.Producers, 100_000)
	fill(&l.PrincipalProducers, 10_000)
	fill(&l.Windows, 250_000)
	fill(&l.Batches, 4_000_000)
	fill(&l.IdempotentBatches, 1_000_000)
	fill(&l.PolicyBytes, 256<<10)
	fill(&l.Revocations, 65_536)
	fill(&l.Tokens, 10_000)
	fill(&l.RenewalChains, 100_000)
	fill(&l.Groups, 50_000)
	fill(&l.Transactions, 100_000)
	fill(&l.TransactionalIDs, 160_000)
	fill(&l.TransactionBytes, 256<<20)
	fill(&l.GroupParked, 10_000)
	fill(&l.Scheduled, 1_000_000)
	fill(&l.PrincipalScheduled, identityLimit(l.Scheduled))
	fill(&l.ScheduledBytes, min(8<<30, math.MaxInt)) // tests also run on 32 bits
	fill(&l.PrincipalScheduledBytes, 1<<30)
	fill(&l.GroupBytes, 512<<20)
	fill(&l.PrincipalGroupBytes, l.GroupBytes/2)
	fill(&l.OneGroupBytes, 32<<20)

	l.Windows = max(l.Windows, l.Partitions)
	return l
}

// Limits of the fields of commands, in bytes.
const (
	principalBytesMax = topic.PrincipalBytesMax
	reasonBytesMax    = 1_024
	clusterIDBytesMax = 128
	issuerBytesMax    = 4_096
	serialDigitsMax   = 64 // hexadecimal digits; X.509 allows 20 bytes
)

// scaledLimit returns the part of a limit that a node with this memory can hold.
func scaledLimit(limit int, memory uint64) int {
	return max(1, int(uint64(limit)*memory/MemoryBytesFull))
}

// fitLimits scales the limits for the next entry to the memory of the smallest node. They can be derived from the
// state, so checkpoints do not store them.
func (m *Machine) fitLimits() {
	l := m.ceilings
	least := m.next.LeastMemory()
	if least < MemoryBytesFull {
		for _, limit := range []*int{&l.Topics, &l.Partitions, &l.Producers, &l.Windows, &l.Batches, &l.IdempotentBatches,
			&l.Groups, &l.Scheduled, &l.PrincipalScheduled, &l.GroupBytes, &l.PrincipalGroupBytes, &l.Transactions,
			&l.TransactionBytes} {
			*limit = scaledLimit(*limit, least)
		}
	}

	// Idle transactional ids are small, so 2 GiB of memory already allow the full number. More of them would only make
	// each checkpoint larger.
	const idsFull = 2 << 30
	l.TransactionalIDs = max(1, int(uint64(l.TransactionalIDs)*min(least, idsFull)/idsFull))

	m.limits = l
	m.producers.native.limits = l

	// Kafka's producers spread their records over all partitions, so they need many windows, with few batches in each.
	m.producers.kafka.limits = Limits{Windows: min(2*l.Windows, m.ceilings.Windows), Batches: l.Batches / 4}
}
