package clients

import (
	"regexp"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// newProtocol asks for group.protocol=consumer, or for a share group. The client must say that it cannot have one.
func newProtocol(c *cell) {
	if !slices.Contains([]string{"confluent-kafka-go", "franz-go", "java"}, c.library.name) {
		c.Skip("the client only has classic groups")
	}
	c.create(c.topic, 1)
	p := c.start("consumer", driver.Job{Action: driver.Join, NewProtocol: true}, driver.Record{})
	c.awaitError(p, regexp.MustCompile(`(?i)unsupported.version|version not supported|group\.protocol=classic`))
}

// wantClassicProtocol checks that no client of the cell has tried a new protocol because the broker lists it.
func (c *cell) wantClassicProtocol() {
	for _, n := range c.cluster.Processes() {
		for line := range strings.Lines(n.Log()) {
			if strings.Contains(line, "GroupHeartbeat "+c.topic+" ") {
				c.Error(line)
			}
		}
	}
}
