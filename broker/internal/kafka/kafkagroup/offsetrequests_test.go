package kafkagroup_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/waxwing-mq/waxwing/protocol/topic"
)

func (c *consumer) wantIgnoresOffsets(want bool) {
	c.f.Helper()
	if got, err := c.f.IgnoresOffsets("g", c.ref()); got != want || err != nil {
		c.f.Fatalf("the member ignores offsets: got %v and %v, want %v", got, err, want)
	}
}

func TestOffsetRequestLastsForOneTerm(t *testing.T) {
	inBubble(t, func(f *fixture) {
		a, b := f.stable("a", "b")
		a.wantIgnoresOffsets(true)
		f.NoteOffsetRequest("g", a.Principal)
		a.wantIgnoresOffsets(false)

		f.stepDown()
		f.lead()
		b.wantIgnoresOffsets(false)

		// A restarted static member is new, although it takes over an entry of the earlier term.
		b = f.consumer("b", "range")
		f.want(errors.Join(b.join(), b.sync()), nil)
		b.wantIgnoresOffsets(true)

		// A member may keep its positions through a rebalance.
		f.want(a.join(), errWaiting)
		f.want(errors.Join(b.join(), a.poll()), nil)
		a.wantIgnoresOffsets(false)
	})
}

func TestOffsetRequestsAreLimited(t *testing.T) {
	ask := func(f *fixture, principal string, groups int) {
		for i := range groups {
			f.NoteOffsetRequest(topic.Name(fmt.Sprint("other", i)), principal)
		}
	}

	inBubble(t, func(f *fixture) {
		a, _ := f.stable("", "")
		ask(f, "stranger", 200_000)
		ask(f, a.Principal, 1_999)
		a.wantIgnoresOffsets(true)

		ask(f, a.Principal, 2_000)
		a.wantIgnoresOffsets(false)
	})

	inBubble(t, func(f *fixture) {
		a, _ := f.stable("", "")
		for i := range 100 {
			ask(f, fmt.Sprint("stranger", i), 2_000)
		}
		a.wantIgnoresOffsets(false)
	})
}
