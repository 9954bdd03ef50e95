package clients

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// sessionSetting sets the session timeout for members of the consumer protocol.
const sessionSetting = "kafka.consumer_session_timeout"

// column names the client and its protocol in the names of cells and topics.
func (l library) column() string {
	if l.consumerProtocol {
		return l.name + "-kip848"
	}
	return l.name
}

// withEachProtocol returns a column for each protocol of each client.
func withEachProtocol(all ...library) (columns []library) {
	for _, l := range all {
		columns = append(columns, l)
		if l.hasBothProtocols {
			l.consumerProtocol = true
			columns = append(columns, l)
		}
	}

	return columns
}

// withBothProtocols is withEachProtocol without the clients that only have classic groups.
func withBothProtocols(all []library) []library {
	return slices.DeleteFunc(withEachProtocol(all...), func(l library) bool { return !l.hasBothProtocols })
}

// wantGroupType requires that the cell's group has the column's protocol, because a client may fall back silently.
func (c *cell) wantGroupType() {
	c.Helper()
	want := "classic"
	if c.library.consumerProtocol {
		want = "consumer"
	}

	if got := c.groupType(); !strings.EqualFold(got, want) {
		c.Fatalf("the group has the type %q, want %q", got, want)
	}
}

// groupType waits until a broker lists the cell's group, because none does during an election.
func (c *cell) groupType() string {
	c.Helper()
	observer := c.kafkaClient(nativeName)

	for next := time.Tick(driver.Interval); ; <-next {
		for _, shard := range observer.RequestSharded(c.ctx, kmsg.NewPtrListGroupsRequest()) {
			if shard.Err != nil { // The broker may have been killed.
				continue
			}

			for _, g := range shard.Resp.(*kmsg.ListGroupsResponse).Groups {
				if g.Group == c.topic {
					return g.GroupType
				}
			}
		}

		c.must(c.ctx.Err())
	}
}

// protocolChange restarts a dynamic and a static member with the other protocol, one after the other. The first one
// waits until the second has left. In the nightly suite that takes longer than the default of max.poll.interval.ms.
func protocolChange(c *cell) {
	oldDynamic, oldStatic, last := c.startPair(joining, driver.Job{Action: driver.Join, GroupInstanceID: "static"})
	c.library.consumerProtocol = !c.library.consumerProtocol

	newDynamic := c.restart("first", oldDynamic, last+1)
	last++
	waitUntil := time.Now().Add(suite.Pick(0, 0, 6*time.Minute))
	for next := time.Tick(driver.Interval); !c.waitingIsLogged() || time.Now().Before(waitUntil); <-next {
		c.wantRunning(newDynamic)
		last = c.round(last+1, newDynamic, oldStatic)
	}

	last = c.round(last+1, newDynamic, oldStatic)
	newStatic := c.restart("second", oldStatic, last+1)
	c.awaitSharing(last+1, newDynamic, newStatic)

	c.checkMembers(oldDynamic, oldStatic, newDynamic, newStatic)
}

// waitingIsLogged reports whether a broker has turned a consumer of the other protocol away from the cell's group.
func (c *cell) waitingIsLogged() bool {
	for _, n := range c.cluster.Processes() {
		for line := range strings.Lines(n.Log()) {
			if strings.Contains(line, `"`+c.topic+`"`) && strings.Contains(line, "another group.protocol") {
				return true
			}
		}
	}

	return false
}

// shareGroup asks for a share group. The client must say that it cannot have one.
func shareGroup(c *cell) {
	c.create(c.topic, 1)
	p := c.start("consumer", driver.Job{Action: driver.Join, ShareGroup: true}, driver.Record{})
	c.awaitError(p, regexp.MustCompile(`(?i)unsupported.version`))
}
