package broker

import (
	"testing"

	"github.com/waxwing-mq/waxwing/protocol"
)

func TestOutboxKeepsTheLimitsOfTheClient(t *testing.T) {
	for runs := protocol.RunsMax - 1; runs <= protocol.RunsMax+1; runs++ {
		for _, id := range []uint64{0, 7} {
			out := newOutbox()
			out.Push(&protocol.Leased{Runs: make([]protocol.Run, runs)}, id)
			frame, _ := out.take()

			gotID, m, err := protocol.Decode(frame[4:])
			if err != nil {
				t.Fatalf("the client refuses the frame for %d runs: %v", runs, err)
			}

			tooMany := runs > protocol.RunsMax
			if gotID != id || (m.Kind() == protocol.KindError) != tooMany {
				t.Errorf("%d runs with ID %d were sent as %v with ID %d", runs, id, m.Kind(), gotID)
			}
			if want := tooMany && id == 0; out.finished() != want {
				t.Errorf("%d runs with ID %d: the connection ends: %t, want %t", runs, id, !want, want)
			}
		}
	}
}
