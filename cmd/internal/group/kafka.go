package group

import (
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// showKafkaGroup prints the committed offsets and the members of a Kafka group as text.
func showKafkaGroup(a *cli.App, i *client.GroupInfo) error {
	t := &cli.Table{Head: []string{"TOPIC", "PARTITION", "COMMITTED", "END", "LAG"}}
	for _, p := range i.Positions {
		t.Add(p.Topic, p.Partition, p.AckFloor, p.End, p.Pending)
	}

	if err := a.Print(i, t); err != nil {
		return err
	}

	a.Infof("kind kafka, %d members", i.Members.Count)
	showLag(a, i.Lag)
	for _, m := range i.Members.List {
		a.Infof("%s is a member", m.Identity)
	}
	return nil
}
