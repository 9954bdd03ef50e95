package state

import (
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/state/producerstate"
)

// Described is a human-readable description of an entry.
type Described struct {
	TimeMs   int64
	Commands []string
	Err      error // why the entry could not be split into commands; nil if it is intact
}

// Describe says what an entry contains, as far as it can be read.
func Describe(b []byte) (d Described) {
	in, err := openEntry(b)
	d.TimeMs = in.timeMs
	if err != nil {
		d.Err = err
		return d
	}

	for {
		cmd, ok, err := in.next()
		if !ok {
			d.Err = err
			return d
		}
		d.Commands = append(d.Commands, describeCommand(cmd))
	}
}

func describeCommand(cmd []byte) string {
	k := kind(CommandKind(cmd))
	name := fmt.Sprintf("command kind %d", k)
	if h, err := handlerOf(k); err == nil {
		name = h.name
	}
	if err := Check(cmd); err != nil {
		return fmt.Sprintf("%s, %d bytes: %v", name, len(cmd), err)
	}

	if k == kindPublish {
		if c := new(producerstate.Publish); readPublish(c, cmd[2:]) == nil {
			b, more := &c.Batches[0], ""
			if len(c.Batches) > 1 {
				more = fmt.Sprintf(", and %d more batches", len(c.Batches)-1)
			}
			return fmt.Sprintf("%s of %d records to partition %d by %s%s", name, b.Info.Count, b.Partition, c.Principal, more)
		}
	}

	return fmt.Sprintf("%s, %d bytes", name, len(cmd))
}
