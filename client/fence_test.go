package client_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Cluster A was replaced by B, and B by C. The client reaches B, then A, which knows nothing of its fence, and then C.
func TestDialPublishStoresNothingInAClusterWhoseFenceItKnows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.broker.create("orders", 1)
		f.options.Servers = []string{fakeAddr, fakeAddr, fakeAddr}

		welcomes := []protocol.Welcome{
			{Cluster: "B", ReplacedBy: "C", Fences: []protocol.Fence{{Old: "A", New: "B"}}},
			{Cluster: "A"},
			{Cluster: "C"},
		}
		clusters := map[*fakeConn]string{}
		var publishedTo []string

		f.answerWith(func(c *fakeConn, id uint64, m protocol.Message) bool {
			switch m.(type) {
			case *protocol.Hello:
				welcome := welcomes[len(clusters)]
				welcome.Version = 1
				welcome.Limits = f.broker.limits
				clusters[c] = welcome.Cluster
				c.send(id, &welcome)
				return true
			case *protocol.Fence:
				c.send(id, &protocol.OK{})
				return true
			case *protocol.Publish:
				publishedTo = append(publishedTo, clusters[c])
				return clusters[c] != "C"
			}
			return false
		})

		c, _, err := client.DialPublish(t.Context(), f.options, "orders", client.Record{Body: []byte("one")})
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Close(t.Context()); err != nil {
			t.Error(err)
		}

		synctest.Wait()
		if slices.Contains(publishedTo, "A") || !slices.Contains(publishedTo, "C") {
			t.Errorf("the record was sent to %v, want C and not A", publishedTo)
		}
	})
}
