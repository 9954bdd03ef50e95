package kafkagroup_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestWritesOfLargeMembersArePaced(t *testing.T) {
	suite.Need(t, suite.Check)
	withTopic(t, func(f *fixture) {
		large := f.client("large", "")
		for i := range 9_000 {
			large.Names = append(large.Names, topic.Name(fmt.Sprintf("%0240d", i)))
		}
		f.want(large.beat(), nil)
		large.Names = nil

		var err error
		for i := 0; i < 70 && err == nil; i++ {
			large.Rack = new(fmt.Sprint(i))
			err = large.beat()
		}
		f.wantCode(err, protocol.CodeLimit)

		// The member stays, but others cannot cause writes of it either. Small members are not held up.
		large.Rack = nil
		small := f.client("small", "")
		f.want(small.beat(), nil)
		small.Rack = new("other")
		f.want(small.beat(), nil)
		f.want(large.beat(), nil)
		large.wantUsing(6)

		f.run(8*time.Second, large, small)
		small.wantUsing(3)
	})
}

func TestRepeatedStaticLeaveWritesNothing(t *testing.T) {
	withTopic(t, func(f *fixture) {
		a, _ := f.pair("one", "")
		f.want(a.restartAt(kafkagroup.StaticLeaveEpoch), nil)
		before := f.replica.View().Applied()

		f.want(a.restartAt(kafkagroup.StaticLeaveEpoch), nil)
		if writes := f.replica.View().Applied() - before; writes != 0 {
			f.Errorf("got %d writes, want none", writes)
		}
	})
}

func TestRefusedMembersDoNotFillTheLog(t *testing.T) {
	withMemory(t, 80<<10, func(f *fixture) {
		f.setUp(4000)
		for range 50 {
			f.wantCode(f.client("a", "").beat(), protocol.CodeLimit)
		}

		synctest.Wait()
		if lines := strings.Count(f.logged.String(), "level=WARN"); lines != 1 {
			f.Errorf("got %d warnings, want 1:\n%s", lines, &f.logged)
		}
	})
}

// The restart of a small static member writes its whole group.
func TestWritesOfClassicGroupsArePaced(t *testing.T) {
	suite.Need(t, suite.Check)
	inBubble(t, func(f *fixture) {
		large, small := f.consumer("large", "range"), f.consumer("small", "range")
		large.Protocols[0].Metadata = make([]byte, 4_000_000)
		f.want(large.join(), nil)
		f.want(small.join(), errWaiting)
		f.want(errors.Join(large.join(), small.poll(), large.sync()), nil)

		var err error
		for i := 0; i < 100 && err == nil; i++ {
			small = f.consumer("small", "range")
			err = small.join()
		}
		f.want(err, errWaiting)

		time.Sleep(5 * time.Second)
		f.want(small.poll(), nil)
	})
}
