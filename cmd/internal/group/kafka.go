package group

import (
	"cmp"
	"strings"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// showKafkaGroup prints the committed offsets and the members of a Kafka group as text.
func showKafkaGroup(a *cli.App, info *client.GroupInfo) error {
	t := &cli.Table{
		Head:     []string{"TOPIC", "PARTITION", "COMMITTED", "END", "LAG"},
		Optional: []string{"END"},
	}
	for _, p := range info.Positions {
		t.Add(p.Topic, p.Partition, p.AckFloor, p.End, p.Pending)
	}

	if err := a.Print(info, t); err != nil {
		return err
	}

	a.Infof("kind kafka, %d members", info.Members.Count)
	showLag(a, info)
	showKafkaMembers(a, info)
	showTroubles(a, info)
	return nil
}

// showKafkaMembers prints how a Kafka group assigns its partitions, and who has them. Clients choose the names of
// members and assignors, so these are escaped.
func showKafkaMembers(a *cli.App, info *client.GroupInfo) {
	kafka := info.KafkaInfo
	if kafka == nil { // The field is optional on the wire.
		return
	}

	a.Infof("protocol %s, assignor %s, epoch %d, state %s", kafka.Protocol, cli.OrDash(cli.Printable(kafka.Assignor)),
		kafka.Epoch, cmp.Or(kafka.State, "unknown, because the leader did not respond"))
	for _, m := range info.Members.List {
		partitions := cmp.Or(kafka.AssignedTo(m.ID), "no partition")
		a.Infof("%s has %s (%s)", m.Identity, partitions, cli.Printable(describeKafkaMember(m)))
	}

	if kafka.More {
		a.Infof("the members have more partitions than are shown")
	}
	if kafka.Waiting {
		a.Infof("consumers of the other protocol wait until all members with group.protocol=%s have stopped",
			kafka.Protocol)
	}
}

// describeKafkaMember lists what tells a member from the others of its identity.
func describeKafkaMember(m client.GroupMember) string {
	words := []string{"member " + m.ID, "client " + cmp.Or(m.ClientID, "-"), "host " + cmp.Or(m.Host, "-")}
	if m.InstanceID != "" {
		words = append(words, "instance "+m.InstanceID)
	}
	if m.Away {
		words = append(words, "away")
	}
	if m.Revoking {
		words = append(words, "giving up partitions")
	}
	return strings.Join(words, ", ")
}

// kindCell returns the kind of a group for a list, with the protocol of a Kafka group unless that is the classic one.
func kindCell(info *client.GroupInfo) string {
	if info.KafkaInfo == nil || info.KafkaInfo.Protocol == "classic" {
		return string(info.Kind)
	}
	return string(info.Kind) + "/" + info.KafkaInfo.Protocol
}
