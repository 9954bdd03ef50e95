package apply

import (
	"cmp"
	"fmt"
	"math"

	"github.com/waxwing-mq/waxwing/protocol/setting"
)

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

	// PackedIdempotentBatches replaces IdempotentBatches from cluster version 4. The default is IdempotentBatches if that
	// is set, and otherwise 2,500,000.
	PackedIdempotentBatches int

	// Open transactions (default 100,000), and memory for their partitions and groups and for aborted ranges, in bytes
	// (default 256 MiB). One principal can have half of each.
	Transactions, TransactionBytes int

	// TransactionalIDs is how many ids without an open transaction are remembered; default 160,000. One principal can
	// have half of them.
	TransactionalIDs int

	GroupParked int // parked records of a group in one partition; default 10,000

	// Memory for the cursors of groups and for what they know about single records (Cursor.RecordBytes), in bytes: for
	// all groups (default 512 MiB), for the groups that one identity created (default half of it), and for single
	// records in one group (default 32 MiB).
	GroupBytes, PrincipalGroupBytes, OneGroupBytes int
}

// WithDefaults fills the zero fields. It raises Windows to at least Partitions, or a producer that writes to every
// partition would evict its own windows.
func (l Limits) WithDefaults() Limits {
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
	fill(&l.PackedIdempotentBatches, cmp.Or(l.IdempotentBatches, 2_500_000))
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
	fill(&l.PrincipalScheduled, IdentityLimit(l.Scheduled))
	fill(&l.ScheduledBytes, min(8<<30, math.MaxInt)) // tests also run on 32 bits
	fill(&l.PrincipalScheduledBytes, 1<<30)
	fill(&l.GroupBytes, 512<<20)
	fill(&l.PrincipalGroupBytes, l.GroupBytes/2)
	fill(&l.OneGroupBytes, 32<<20)

	l.Windows = max(l.Windows, l.Partitions)
	return l
}

// MemoryBytesFull is the memory with which a node can hold all that the default limits allow.
const MemoryBytesFull = 8 << 30

// ForMemory returns the limits for a cluster whose smallest node has this much memory, at most MemoryBytesFull.
func (l Limits) ForMemory(least uint64) Limits {
	if least < MemoryBytesFull {
		for _, limit := range []*int{&l.Topics, &l.Partitions, &l.Producers, &l.Windows, &l.Batches, &l.IdempotentBatches,
			&l.Groups, &l.Scheduled, &l.PrincipalScheduled, &l.GroupBytes, &l.PrincipalGroupBytes, &l.Transactions,
			&l.TransactionBytes} {
			*limit = max(1, int(uint64(*limit)*least/MemoryBytesFull))
		}
	}

	// Idle transactional ids are small, so 2 GiB of memory already allow the full number. More of them would only make
	// each checkpoint larger.
	const idsFull = 2 << 30
	l.TransactionalIDs = max(1, int(uint64(l.TransactionalIDs)*min(least, idsFull)/idsFull))

	// For the same reason, 1 GiB allows all idempotency keys. A smaller node needs a larger part of its memory just to
	// run, so their number falls with the square of the memory.
	const keysFull = 1 << 30
	for range 2 {
		l.PackedIdempotentBatches = max(1, int(uint64(l.PackedIdempotentBatches)*min(least, keysFull)/keysFull))
	}
	return l
}

// Names of limits in Result.Limit, as in docs/internals/limits.md.
const (
	LimitTopics         = "topics"
	LimitPartitions     = "partitions"
	LimitGroups         = "groups"
	LimitGroupBytes     = "group_bytes"
	LimitParked         = "parked_records"
	LimitImports        = "imports"
	LimitScheduled      = "scheduled"
	LimitScheduledBytes = "scheduled_bytes"

	LimitKafkaProducers   = "kafka_producers"
	LimitIdempotencyKeys  = "idempotency_keys"
	LimitTransactions     = "transactions"
	LimitTransactionBytes = "transaction_bytes"
)

// LimitReached returns the result for a command that a limit refuses.
func LimitReached(limit, format string, args ...any) Result {
	return Result{Status: StatusLimit, Limit: limit, Text: "limit reached: " + fmt.Sprintf(format, args...)}
}

// IdentityLimit returns the limit for one identity: half of the total, which leaves room for others. If the total is
// very small, one identity may use all of it.
func IdentityLimit(all int) int { return max(all/2, min(all, 16)) }

// Tighter returns the smaller limit; 0 means no limit.
func Tighter(ours int, theirs uint64) int {
	if theirs == 0 || theirs > uint64(ours) {
		return ours
	}
	return int(theirs)
}

// Use says how much is used of one limit of the whole cluster.
type Use struct {
	Limit   string // its name in docs/internals/limits.md
	Max     int    // for all identities together
	MaxEach int    // for one identity
	All     int    // the amount that all identities use together
	Most    int    // the largest amount that one identity uses; 0 if that is not counted
}

// Ratio is 1 when the limit is reached, by all identities or by one.
func (u Use) Ratio() float64 {
	return max(float64(u.All)/float64(u.Max), float64(u.Most)/float64(u.MaxEach))
}
