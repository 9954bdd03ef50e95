package memberstate

import (
	"fmt"
	"slices"

	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/codec"
)

// SetKafkaAddress says where a node serves Kafka clients. The first such command for a node gives it the next member
// number, which never changes and is never reused.
type SetKafkaAddress struct {
	Node    string
	Address string // HOST:PORT; empty if the node does not serve Kafka clients
}

func (c *SetKafkaAddress) Fields(f *codec.Fields) {
	codec.Str(f, &c.Node, nodeBytesMax)
	codec.Str(f, &c.Address, addressBytesMax)
}

// SetKafkaAddress applies the command.
func (m *Machine) SetKafkaAddress(c *SetKafkaAddress, _ *apply.Effects) apply.Result {
	list := slices.Clone(m.kafkaAddresses)
	switch i := m.kafkaIndex(c.Node); {
	case c.Node == "":
		return apply.Result{Status: apply.StatusInvalid, Text: "the node has no id"}
	case i >= 0:
		list[i] = *c
	case len(list) >= MembersMax:
		return apply.Result{Status: apply.StatusLimit, Text: fmt.Sprintf("at most %d nodes get a broker number", MembersMax)}
	default:
		list = append(list, *c)
	}

	m.kafkaAddresses = list
	return apply.Result{Status: apply.StatusOK}
}

func (v *MemberView) kafkaIndex(node string) int {
	return slices.IndexFunc(v.kafkaAddresses, func(a SetKafkaAddress) bool { return a.Node == node })
}

// KafkaNodes lists all nodes that have got a broker number, by that number. The caller may change the list.
func (v *MemberView) KafkaNodes() (nodes []string) {
	for _, a := range v.kafkaAddresses {
		nodes = append(nodes, a.Node)
	}
	return nodes
}

// KafkaBroker is a node that serves Kafka clients.
type KafkaBroker struct {
	Number  int32 // cluster number * 2^16 + member number
	Node    string
	Address string
}

// KafkaBrokersOf lists the nodes that have a Kafka address and were not removed, by number.
func (v *MemberView) KafkaBrokersOf(clusterNumber uint16) (list []KafkaBroker) {
	for i, a := range v.kafkaAddresses {
		if m, _ := v.Member(a.Node); a.Address != "" && !m.Removed {
			list = append(list, KafkaBroker{int32(clusterNumber)<<16 + int32(i+1), a.Node, a.Address})
		}
	}
	return list
}
