package history

import "fmt"

// Violation is a violated guarantee.
type Violation struct {
	Kind      string // one of the constants below
	Partition string
	Offset    int64
	Text      string
}

// Kinds of violations in a log.
const (
	Lost      = "lost"            // acknowledged, and not there
	Misplaced = "misplaced"       // acknowledged at another offset than it has
	Doubled   = "doubled"         // there twice
	Refused   = "refused"         // rejected, and there
	Reordered = "reordered"       // after a later record of its client
	Skipped   = "skipped"         // an offset is missing, or comes twice
	Wrong     = "wrong bytes"     // nobody wrote that
	Forged    = "wrong publisher" // the publisher is not its client
	Diverged  = "diverged"        // two reads returned different records
)

func (v Violation) String() string {
	return fmt.Sprintf("%s: %s offset %d: %s", v.Kind, v.Partition, v.Offset, v.Text)
}

// CheckLog compares a whole partition with the answers that clients got, in one pass. publisher returns the identity of
// a client; nil = records have no publisher.
func CheckLog(partition string, log []Record, ops []Op, publisher func(client string) string) []Violation {
	c := logCheck{partition: partition, publisher: publisher, wrote: map[string]*Op{},
		at: make(map[string]int64, len(log)), last: map[string]int{}}
	for i := range ops {
		if o := &ops[i]; o.Partition == partition && o.Kind == Append {
			c.wrote[o.Value] = o
		}
	}

	for i := range log {
		c.record(int64(i), &log[i])
	}

	for i := range ops {
		switch o := &ops[i]; {
		case o.Partition != partition || o.Outcome != OK:
		case o.Kind == Append:
			c.acknowledged(o)
		case o.Kind == Read:
			c.read(o, log)
		}
	}

	return c.violations
}

type logCheck struct {
	partition  string
	publisher  func(client string) string
	wrote      map[string]*Op   // appends by value
	at         map[string]int64 // where a value is
	last       map[string]int   // number of the last append of a client, + 1
	violations []Violation
}

func (c *logCheck) violation(kind string, offset int64, format string, args ...any) {
	c.violations = append(c.violations, Violation{kind, c.partition, offset, fmt.Sprintf(format, args...)})
}

// record checks one record of the log.
func (c *logCheck) record(place int64, r *Record) {
	if r.Offset != place {
		c.violation(Skipped, place, "the record there says that its offset is %d", r.Offset)
	}

	o := c.wrote[r.Value]
	if o == nil {
		c.violation(Wrong, place, "nobody wrote %q", r.Value)
		return
	}
	if first, twice := c.at[r.Value]; twice {
		c.violation(Doubled, place, "%q is at offset %d, too", r.Value, first)
		return
	}

	c.at[r.Value] = place
	if o.Outcome == Rejected {
		c.violation(Refused, place, "%q was rejected: %s", r.Value, o.Error)
	}
	if c.publisher != nil && r.Publisher != c.publisher(o.Client) {
		c.violation(Forged, place, "%q was published by %s, the record says %s", r.Value, c.publisher(o.Client),
			r.Publisher)
	}
	if o.Number < c.last[o.Client] {
		c.violation(Reordered, place, "append %d of %s comes behind its append %d", o.Number, o.Client, c.last[o.Client]-1)
	}
	c.last[o.Client] = max(c.last[o.Client], o.Number+1)
}

// acknowledged checks that acknowledged records are in the log.
func (c *logCheck) acknowledged(o *Op) {
	switch at, there := c.at[o.Value]; {
	case !there:
		c.violation(Lost, o.Offset, "%q was acknowledged", o.Value)
	case at != o.Offset:
		c.violation(Misplaced, at, "%q was acknowledged at offset %d", o.Value, o.Offset)
	}
}

// read compares the result of a read with the log.
func (c *logCheck) read(o *Op, log []Record) {
	for i, r := range o.Records {
		at := o.Offset + int64(i)
		switch {
		case r.Offset != at:
			c.violation(Skipped, at, "%s read offset %d there", o.Client, r.Offset)
			return
		case at >= int64(len(log)):
			c.violation(Lost, at, "%s read %q", o.Client, r.Value)
			return
		case r.Value != log[at].Value || r.Publisher != log[at].Publisher:
			c.violation(Diverged, at, "%s read %q by %s, now it is %q by %s", o.Client, r.Value, r.Publisher, log[at].Value,
				log[at].Publisher)
			return
		}
	}
}
