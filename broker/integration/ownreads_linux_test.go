package integration

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestFilteredGroupsStayWithinTheMemory(t *testing.T) {
	suite.Need(t, suite.Full, "starts a node that reads 4 GB")
	nodes := processtest.Start(t, processtest.Options{Binary: processtest.Build(t),
		Settings: map[string]string{"node.memory_bytes": "1GiB"}})
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	clients := []*client.Client{
		nodes.Dial(t, nodes.ClientOptions("admin", 0)),
		nodes.Dial(t, nodes.ClientOptions("admin", 0)),
	}
	_, err := clients[0].Topics().Create(ctx, "jobs", client.TopicSpec{})
	noError(t, err)

	spec := client.GroupSpec{Topics: []string{"jobs"}, Filters: []client.HeaderFilter{{Name: "a", Value: []byte("b")}}}
	var members sync.WaitGroup
	for i := range 500 {
		c, name := clients[i%2], fmt.Sprint("g", i)
		_, err := c.Groups().Create(ctx, name, spec, client.Earliest())
		noError(t, err)
		member, err := c.OpenConsumer(ctx, name, client.ConsumeOptions{})
		noError(t, err)
		members.Go(func() {
			if _, err := member.Next(ctx); err != nil {
				t.Errorf("%s did not get past the large record: %v", name, err)
			}
		})
	}

	large := client.Record{Body: make([]byte, 8_000_000)}
	rand.Read(large.Body)
	matching := client.Record{Headers: client.Headers{{Name: "a", Value: []byte("b")}}}
	for _, record := range []client.Record{large, matching} {
		_, err := clients[0].Publish(ctx, "jobs", record)
		noError(t, err)
	}
	members.Wait()

	peakBytes, err := processtest.PeakMemory(nodes.Process("n1").PID())
	noError(t, err)

	t.Logf("the node took up to %d MiB", peakBytes>>20)
	if peakBytes > 512<<20 {
		t.Error("that is more than half of its limit of 1 GiB")
	}
}
