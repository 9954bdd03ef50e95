package apierror

// Keeps lists the resources that a client's request can make a node use up. Each row in the tables of requests declares
// them, in all three protocols. TestNoTenantExhaustsANode repeats each request, and checks that its KeepsLog and
// KeepsAudit are declared correctly.
type Keeps uint8

// What a node keeps.
const (
	KeepsMemory Keeps = 1 << iota // memory, until the request, its stream or its connection has ended
	KeepsLog                      // entries of the raft log, until a segment is sealed
	KeepsState                    // entries in the replicated state
	KeepsDisk                     // stored records
	KeepsAudit                    // lines in the log of changes

	KeepsProgress = KeepsMemory | KeepsLog | KeepsState // the progress of groups and producers
	KeepsRecords  = KeepsProgress | KeepsDisk
	KeepsChange   = KeepsProgress | KeepsAudit
)
