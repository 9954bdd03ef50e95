package bench

import (
	"fmt"
	"slices"
	"strings"
)

// Verification says what happened to the records of a run. A record that is lost, duplicated, reordered, corrupt or
// unsettled means a bug in the broker, the client or this package.
type Verification struct {
	Expected   uint64 `json:"expected"` // acknowledged records, counted once for each reader
	Received   uint64 `json:"received"` // each counted once
	Lost       uint64 `json:"lost"`
	Duplicated uint64 `json:"duplicated"`
	Reordered  uint64 `json:"reordered"`
	Corrupt    uint64 `json:"damaged"` // changed, or not from this run

	// These apply only to consumer groups.
	Unsettled   uint64 `json:"unsettled,omitempty"`
	Redelivered uint64 `json:"redelivered,omitempty"` // repeated deliveries, which are allowed
}

func (v *Verification) add(o Verification) {
	v.Expected += o.Expected
	v.Received += o.Received
	v.Lost += o.Lost
	v.Duplicated += o.Duplicated
	v.Reordered += o.Reordered
	v.Corrupt += o.Corrupt
	v.Unsettled += o.Unsettled
	v.Redelivered += o.Redelivered
}

// Err returns a VerificationError unless every record arrived once, in order and unchanged.
func (v Verification) Err() error {
	if v.Lost+v.Duplicated+v.Reordered+v.Corrupt+v.Unsettled == 0 {
		return nil
	}
	return &VerificationError{v}
}

// VerificationError means that records were lost, duplicated, reordered or changed. The figures of the run are invalid.
type VerificationError struct{ Verification }

// Error lists each kind of problem with its count.
func (e *VerificationError) Error() string {
	var problems []string
	for _, f := range []struct {
		n    uint64
		what string
	}{{e.Lost, "lost"}, {e.Duplicated, "duplicated"}, {e.Reordered, "out of order"}, {e.Corrupt, "changed"},
		{e.Unsettled, "not acknowledged by the group"}} {
		if f.n > 0 {
			problems = append(problems, fmt.Sprintf("%d %s", f.n, f.what))
		}
	}

	return fmt.Sprintf("verification of %d records failed (%s), so the figures are invalid",
		e.Expected, strings.Join(problems, ", "))
}

// numberRange is a range of record numbers: from <= n < to.
type numberRange struct{ from, to uint64 }

// verifier checks the records of one reader. One goroutine uses it.
type verifier struct {
	run     uint64
	shared  bool // the members of a group share the records, which may arrive in any order and repeatedly
	streams []streamProgress
	seen    Verification
	markers uint64
}

// streamProgress says which records of a stream have arrived.
type streamProgress struct {
	next    uint64
	missing []numberRange // below next, in increasing order
}

func newVerifier(run uint64, streams int) *verifier {
	return &verifier{run: run, streams: make([]streamProgress, streams)}
}

// check counts a payload, and returns false if it is corrupt or a duplicate. redelivered is the broker's flag.
func (v *verifier) check(body []byte, redelivered bool) (stamp, bool) {
	s, ok := readStamp(body)
	if !ok || s.run != v.run || int64(s.stream) >= int64(len(v.streams)) {
		v.seen.Corrupt++
		return s, false
	}
	if redelivered {
		v.seen.Redelivered++
	}

	seen := &v.streams[s.stream]
	switch {
	case s.number == seen.next:
		seen.next++
	case s.number > seen.next:
		// The skipped records may still come. Those that do not are counted as lost by finish.
		seen.missing = append(seen.missing, numberRange{seen.next, s.number})
		seen.next = s.number + 1
	case seen.markLate(s.number):
		if !v.shared {
			v.seen.Reordered++
		}
	default:
		v.seen.Duplicated++
		return s, false
	}

	v.seen.Received++
	if s.kind == kindMarker {
		v.markers++
	}
	return s, true
}

// markLate removes a late record from the missing ones. It returns false if the record had already arrived.
func (s *streamProgress) markLate(number uint64) bool {
	for i, m := range s.missing {
		if number < m.from || number >= m.to {
			continue
		}

		var rest []numberRange
		for _, part := range []numberRange{{m.from, number}, {number + 1, m.to}} {
			if part.from < part.to {
				rest = append(rest, part)
			}
		}

		s.missing = slices.Replace(s.missing, i, i+1, rest...)
		return true
	}
	return false
}

// finish compares the arrived records with the acknowledged ones of each stream.
func (v *verifier) finish(acknowledged []uint64) Verification {
	// Each redelivery excuses one duplicate. They are matched only now, because the second delivery of a record may be
	// checked before the first.
	if v.shared {
		v.seen.Duplicated -= min(v.seen.Duplicated, v.seen.Redelivered)
	}

	for i, n := range acknowledged {
		seen := &v.streams[i]
		v.seen.Expected += n
		for _, m := range seen.missing {
			v.seen.Lost += m.to - m.from
		}
		if seen.next < n {
			v.seen.Lost += n - seen.next
		}
	}

	return v.seen
}
