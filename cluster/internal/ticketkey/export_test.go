package ticketkey

import (
	"time"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
)

// Due says whether a leader makes a ticket key now if the newest was made at one time and first seen at another, and
// all nodes can decrypt it.
func Due(now, made, seen time.Time) bool {
	m := state.New(apply.Limits{})
	entry := state.AppendEntryHeader(nil, made.UnixMilli())
	key := memberstate.EncryptionKey{1}
	for _, cmd := range [][]byte{
		state.Encode(&memberstate.SetMember{Member: memberstate.Member{Node: "n1"}}),
		state.Encode(&memberstate.SetEncryptionKey{Node: "n1", Key: key}),
		state.Encode(&memberstate.SetTicketKey{Number: 1,
			Copies: []memberstate.TicketCopy{{Node: "n1", To: key}}}),
	} {
		entry = state.AppendCommand(entry, cmd)
	}

	if err := m.Apply(1, entry, new(apply.Effects)); err != nil {
		panic(err)
	}

	looked := newestKey{number: 1, since: seen}
	return looked.due(m.View(), m.View().Members(), true, now, now.UnixMilli())
}

// Fits reports whether a key is for the right nodes.
var Fits = fits
