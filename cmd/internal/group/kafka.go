package group

import (
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// showKafkaGroup prints the committed offsets and the members of a Kafka group as text.
func showKafkaGroup(a *cli.App, info *client.GroupInfo) error {
	t := &cli.Table{Head: []string{"TOPIC", "PARTITION", "COMMITTED", "END", "LAG"}}
	for _, p := range info.Positions {
		t.Add(p.Topic, p.Partition, p.AckFloor, p.End, p.Pending)
	}

	if err := a.Print(info, t); err != nil {
		return err
	}

	a.Infof("kind kafka, %d members", info.Members.Count)
	showLag(a, info.Lag)
	for _, m := range info.Members.List {
		a.Infof("%s is a member", m.Identity)
	}
	return nil
}
