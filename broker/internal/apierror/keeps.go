package apierror

// Keeps says what a request of a client can make a node keep. Each row in the tables of requests declares it, in all
// three protocols. TestNoTenantExhaustsANode repeats each row, and checks its KeepsLog and KeepsAudit.
type Keeps uint8

// What a node keeps.
const (
	KeepsMemory Keeps = 1 << iota // until the request, its stream or its connection has ended
	KeepsLog                      // entries of the raft log, until a segment is sealed
	KeepsState                    // in the replicated state
	KeepsDisk                     // records
	KeepsAudit                    // lines in the log of changes

	KeepsProgress = KeepsMemory | KeepsLog | KeepsState // of groups and producers
	KeepsRecords  = KeepsProgress | KeepsDisk
	KeepsChange   = KeepsProgress | KeepsAudit
)
