package apply

import "strconv"

// Status says how a command ended. Every status but StatusOK and StatusDuplicate means that the command had no effect.
// The Settle commands, DetachLeases, CreateTopics and ReviewQueue are exceptions: they can be applied in part.
type Status uint8

// Statuses.
const (
	StatusOK            Status = iota // done, or the state already was as requested
	StatusDuplicate                   // publish: these records are in the log already, at Offset
	StatusNotFound                    // no such topic, partition (it may have been deleted) or entry
	StatusExists                      // create: a topic of this name with other settings
	StatusRecreated                   // the topic or partition has another incarnation
	StatusSequence                    // publish: neither the next sequence nor a repeat inside the window
	StatusFenced                      // publish: a higher epoch of this producer exists
	StatusConflict                    // the command expects another version, offset or state
	StatusLimit                       // a count or size limit; Text names it
	StatusInvalid                     // the command makes no sense; Text says why
	StatusDenied                      // issue a certificate: the token cannot be used
	StatusRevoked                     // issue a certificate: the identity, the key or the renewal chain is revoked
	StatusNoProducer                  // the transactional id is unknown, or has another producer
	StatusNoTransaction               // no transaction is open, or it lacks the partition or group
)

var statusNames = [...]string{
	"ok", "duplicate", "not_found", "exists", "recreated", "sequence", "fenced", "conflict", "limit", "invalid",
	"denied", "revoked", "no_producer", "no_transaction",
}

// String is the stable lower-case name of the status.
func (s Status) String() string {
	if int(s) < len(statusNames) {
		return statusNames[s]
	}
	return "status(" + strconv.Itoa(int(s)) + ")"
}

// Done reports whether the command took effect, now or before.
func (s Status) Done() bool { return s == StatusOK || s == StatusDuplicate }
