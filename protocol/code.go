package protocol

// Code is the reason for an ERROR or REFUSED frame. Values never change. docs/reference/errors.md explains each one.
type Code uint16

// Codes.
const (
	CodeInternal       Code = 1  // unexpected error; the broker's log has the details
	CodeMalformed      Code = 2  // the frame violates the protocol, and the connection ends
	CodeUnsupported    Code = 3  // the kind, version or feature is unknown
	CodeInvalid        Code = 4  // a well-formed request with an invalid name, option or record
	CodeTooLarge       Code = 5  // a size limit is exceeded
	CodeLimit          Code = 6  // a count limit or quota is reached
	CodeIdentity       Code = 7  // the certificate maps to no identity that this port serves
	CodeRevoked        Code = 8  // the identity, key or serial number is revoked
	CodeDenied         Code = 9  // the policy forbids the request
	CodeNotFound       Code = 10 // no such topic, subscription or entry
	CodeExists         Code = 11 // the resource already exists with different settings
	CodeRecreated      Code = 12 // the topic has a different incarnation
	CodeSequence       Code = 13 // the producer sequence is out of order or outside the window
	CodeFenced         Code = 14 // a higher producer epoch exists
	CodeConflict       Code = 15 // the current state does not allow the change
	CodePolicyInvalid  Code = 16 // the policy does not compile or its tests fail
	CodeLockout        Code = 17 // the change would lock out the caller or the last administrator
	CodeFull           Code = 18 // publishes are rejected until disk space is available
	CodeOverloaded     Code = 19 // the broker or a queue is full; retry later
	CodeNotLeader      Code = 20 // this node is not the leader; nothing was written
	CodeNoQuorum       Code = 21 // the node cannot reach a majority
	CodeNotCaughtUp    Code = 22 // the node has not applied the requested index in time
	CodeUnknownOutcome Code = 23 // the write may take effect once, or never
	CodeCorrupt        Code = 24 // stored data is corrupt; nothing was skipped
	CodeTrimmed        Code = 25 // the offset is below the partition's low offset
	CodeOutOfRange     Code = 26 // the offset is beyond the end
	CodeShutdown       Code = 27 // the node is stopping
	CodeExpired        Code = 28 // the connection's certificate has expired
	CodeTimeout        Code = 29 // the broker gave up waiting; nothing was written
	CodeNotMember      Code = 30 // a node that is not a member of this cluster
	CodeWrongCluster   Code = 31 // a node of another cluster
	CodeWrongNode      Code = 32 // a node uses the wrong ID for itself or its peer
	CodeStale          Code = 33 // authorized under an outdated policy or revocation list
	CodeNoResponders   Code = 34 // the topic has no responder
	CodeMoved          Code = 35 // reserved: another cell owns this topic
	CodeApart          Code = 36 // reserved: these topics belong to different cells
	CodeOutdated       Code = 40 // a node whose disk has lost entries that it had acknowledged
	CodeOldProgram     Code = 41 // a node whose release is too old for the cluster version
	CodeRemoved        Code = 47 // a node whose disk was removed from the cluster, or replaced
)

// Retryable reports whether the same request may succeed after a pause, without any action by a person.
func (c Code) Retryable() bool {
	switch c {
	case CodeOverloaded, CodeNotLeader, CodeNoQuorum, CodeStale, CodeNotCaughtUp, CodeShutdown, CodeTimeout,
		CodeExpired:
		return true
	}
	return false
}

// Outcome is the result of a failed write. See "Outcomes" in PROTOCOL.md.
type Outcome uint8

// Outcomes.
const (
	OutcomeNone     Outcome = 0 // the request was not a write
	OutcomeRejected Outcome = 1 // the write will never take effect
	OutcomeUnknown  Outcome = 2 // the write may take effect once, or never
)
