package clients

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// longSession is the longest session timeout. With it, a slow machine moves no partition.
const longSession = 30 * time.Minute

// TestMatrixOfMembers runs the clients that have both protocols of groups.
func TestMatrixOfMembers(t *testing.T) {
	suite.Need(t, suite.Full)
	all := withBothProtocols(append(libraries(t), java(t)))
	franz := all[slices.IndexFunc(all, func(l library) bool { return l.name == "franz-go" })]

	cluster := processtest.Start(t, processtest.Options{Nodes: 1, Kafka: true, Binary: processtest.Build(t),
		Policy:   []byte(matrixPolicy),
		Settings: map[string]string{"kafka.initial_rebalance_delay": "0s", sessionSetting: longSession.String()}})
	m := &matrix{cluster: cluster, native: cluster.Dial(t, cluster.ClientOptions(nativeName, 0))}

	var cells sync.WaitGroup
	defer cells.Wait()

	for _, l := range all {
		rows := []row{
			{"static-and-revoked", staticAndRevoked},
			{"denied", denied(driver.Join, "write-only")},
			{"protocol-change", protocolChange},
		}
		if l.name != franz.name { // It starts at the first record anyway.
			rows = append(rows, row{"queue", queueWithDefaults})
		}
		if l.consumerProtocol {
			rows = append(rows, row{"regex-and-range", regexAndRange})
		}
		if l.name == "java" { // It starts too slowly for TestPipelinesProcessExactlyOnce, which has the other clients.
			rows = append(rows, row{"pipeline", func(c *cell) { pipelineWithoutFaults(c, franz) }})
		}
		if l.column() == "java" {
			rows = append(rows, row{"replaced-queue", assignedToReplacedQueue})
		}
		if l.column() == franz.column() {
			rows = append(rows, row{"share-group", shareGroup})
		}

		for _, r := range rows {
			cells.Go(func() { m.run(t, l, withinSession(r)) })
		}
	}
}

// withinSession makes a row give up before longSession ends, because that would hide a member that failed to leave.
func withinSession(r row) row {
	return row{r.name, func(c *cell) {
		ctx, cancel := context.WithTimeout(c.ctx, longSession/2)
		defer cancel()

		c.ctx = ctx
		r.test(c)
	}}
}

// staticJob returns the job of a static member whose session does not end.
func staticJob(instance string) driver.Job {
	return driver.Job{Action: driver.Join, GroupInstanceID: instance, SessionTimeoutMs: longSession.Milliseconds()}
}

// staticAndRevoked restarts a static member. Its partition must wait for it, while the other member reads on. Then
// it revokes the other member, which must read nothing more, and lose its partition.
func staticAndRevoked(c *cell) {
	first, second, last := c.startPair(staticJob("first"), staticJob("second"))
	stays := int32(0)
	if first.hasRead(1, last) {
		stays = 1
	}

	// The absence is longer than the time between two heartbeats. The test holds for any length.
	second.finish()
	<-time.After(3 * time.Second)
	whileAway := last + 1
	restarted := c.restart("second", second, whileAway)
	last = c.awaitSharing(whileAway, first, restarted)

	if first.hasRead(1-stays, whileAway) || !first.hasRead(stays, whileAway) {
		c.Errorf("a partition has moved: the first member should only read partition %d", stays)
	}

	revocation := admin.Revocation{Identity: identityOf(first.name)}
	_, err := admin.New(c.native).Revocations().Add(c.ctx, revocation, admin.RevokeOptions{})
	c.must(err)
	secret := c.round(last+1, first, restarted)

	c.checkMembers(first, second, restarted)
	if first.hasRead(stays, secret) {
		c.Error("the revoked member read a later record")
	}
}

// restart lets a member leave, publishes a record at an offset of both partitions, and starts the member again.
func (c *cell) restart(role string, member *process, offset int64) *process {
	c.Helper()
	member.finish()

	for partition := range int32(2) {
		c.publish(c.topic, partition, plain(2*int(offset)+int(partition)))
	}

	return c.start(role, member.job, driver.Record{})
}

// pipelineWithoutFaults runs until both workers have committed and aborted transactions with the group's offsets.
func pipelineWithoutFaults(c *cell, reader library) {
	p := startPipeline(c, reader)
	for _, w := range p.workers {
		c.await(w, "it committed and aborted", func() bool {
			return w.count(driver.Committed) >= 5 && w.count(driver.Aborted) > 0
		})
	}

	p.checkHistory()
}

// regexAndRange has two members subscribe by a regular expression. They must get a topic that is created later, and
// none that they may not read. With three partitions in each topic, only range keeps equal numbers together.
func regexAndRange(c *cell) {
	const partitions = 3
	early, late := c.topic+"-early", c.topic+"-late"
	for _, topic := range []string{early, "hidden." + early, "write-only." + early, c.topic + "-other"} {
		c.create(topic, partitions)
	}

	job := driver.Job{Action: driver.Join, Regex: "^.*" + c.topic + "-(early|late)", Range: true}
	first := c.start("first", job, driver.Record{})
	second := c.start("second", job, driver.Record{})
	c.awaitAssignments(
		map[string][]int32{early: {0, 1}},
		map[string][]int32{early: {2}})

	c.create(late, partitions)
	c.awaitAssignments(
		map[string][]int32{early: {0, 1}, late: {0, 1}},
		map[string][]int32{early: {2}, late: {2}})
	c.wantGroupType()

	for partition := range int32(partitions) {
		for _, topic := range []string{early, late} {
			value := fmt.Append(nil, topic, "/", partition)
			c.publish(topic, partition, driver.Record{Value: value})
			c.await(first, "a member read "+string(value), func() bool {
				return first.hasReadValue(value) || second.hasReadValue(value)
			})
		}
	}
}

func (p *process) hasReadValue(value []byte) bool {
	return slices.ContainsFunc(p.all(driver.Read), func(e driver.Event) bool { return bytes.Equal(e.Value, value) })
}

// awaitAssignments waits until the members of the cell's group have exactly these partitions, by topic.
func (c *cell) awaitAssignments(members ...map[string][]int32) {
	c.Helper()
	var want []string
	for _, partitions := range members {
		want = append(want, fmt.Sprint(partitions))
	}
	slices.Sort(want)

	observer := c.kafkaClient(nativeName)
	poll.Until(c, fmt.Sprint("the assignments ", want), driver.Interval, poll.Timeout, func() error {
		c.must(c.ctx.Err())
		got, err := c.assignments(observer)
		if err == nil && !slices.Equal(got, want) {
			return fmt.Errorf("got %v", got)
		}
		return err
	})
}

// assignments returns the partitions of each member as a printed map, in sorted order.
func (c *cell) assignments(observer *kgo.Client) ([]string, error) {
	request := kmsg.NewPtrConsumerGroupDescribeRequest()
	request.Groups = []string{c.topic}
	answer, err := request.RequestWith(c.ctx, observer)
	if err != nil {
		return nil, err
	}

	var list []string
	for _, member := range answer.Groups[0].Members {
		partitions := map[string][]int32{}
		for _, t := range member.Assignment.TopicPartitions {
			partitions[t.Topic] = t.Partitions
		}
		list = append(list, fmt.Sprint(partitions))
	}
	slices.Sort(list)

	return list, kerr.ErrorForCode(answer.Groups[0].ErrorCode)
}
