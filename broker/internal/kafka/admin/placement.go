package admin

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/setting"
)

// placement says which nodes are named as the replicas of a topic's partitions: those that a client has asked for,
// although every node stores them (docs/internals/kafka.md). The zero value names all nodes. In KafkaConfigs it is
// "replicas=2", or "assignment=1,2/2,3/3,1".
type placement struct {
	factor int
	cycle  [][]int32 // the replicas of the first partitions, which the others repeat
}

const (
	factorPrefix     = "replicas="
	assignmentPrefix = "assignment="
	replicasMax      = 16 // of a partition in a cycle
)

// assigned returns the placement for a list of replicas by partition. It keeps only the shortest cycle that repeats.
func assigned(replicas [][]int32) placement {
	period := 1
	for !slices.EqualFunc(replicas[period:], replicas[:len(replicas)-period], slices.Equal) {
		period++
	}
	return placement{cycle: replicas[:period]}
}

// placementOf reads the placement from a topic's settings. It ignores invalid text, because a native client may have
// written anything there.
func placementOf(spec protocol.TopicSpec) placement {
	factor, cycle := placementText(spec)
	if cycle == "" {
		return placement{factor: factor}
	}
	return parseCycle(cycle)
}

// placementAt returns a placement that is right for one partition, and after how many partitions it repeats. Every
// entry of a fetch needs that, so it does not parse the rest of a long assignment.
func placementAt(spec protocol.TopicSpec, partition int) (_ placement, period int) {
	factor, cycle := placementText(spec)
	if cycle == "" {
		return placement{factor: factor}, 1
	}

	period = strings.Count(cycle, "/") + 1

	// Counting is much faster than cutting. Among the next n bytes, there are at most n slashes.
	for skip := partition % period; skip > 0; {
		skipped := cycle[:skip]
		cycle = cycle[skip:]
		skip -= strings.Count(skipped, "/")
	}

	own, _, _ := strings.Cut(cycle, "/")
	return parseCycle(own), period
}

// placementText returns the factor or the unparsed cycle in a topic's settings, or neither.
func placementText(spec protocol.TopicSpec) (factor int, cycle string) {
	for pair := range strings.SplitSeq(spec.KafkaConfigs, " ") {
		if text, ok := strings.CutPrefix(pair, factorPrefix); ok {
			factor, _ := strconv.ParseUint(text, 10, 15)
			return int(factor), ""
		} else if text, ok := strings.CutPrefix(pair, assignmentPrefix); ok {
			return 0, text
		}
	}
	return 0, ""
}

func parseCycle(text string) (p placement) {
	for partition := range strings.SplitSeq(text, "/") {
		var replicas []int32
		for number := range strings.SplitSeq(partition, ",") {
			id, err := strconv.ParseUint(number, 10, 31)
			replicas = append(replicas, int32(id))
			if err != nil || len(replicas) > replicasMax {
				return placement{}
			}
		}
		p.cycle = append(p.cycle, replicas)
	}
	return p
}

var errIrregular = api.Errorf(api.InvalidReplicaAssignment, "the assignment is too long to keep; let it repeat after "+
	"a few partitions, or give only a replication factor: every node stores every partition anyway")

// applyTo returns spec with this placement instead of its own.
func (p placement) applyTo(spec protocol.TopicSpec) (protocol.TopicSpec, error) {
	pairs := slices.DeleteFunc(strings.Fields(spec.KafkaConfigs), func(pair string) bool {
		return strings.HasPrefix(pair, factorPrefix) || strings.HasPrefix(pair, assignmentPrefix)
	})
	if p.factor > 0 {
		pairs = append(pairs, factorPrefix+strconv.Itoa(p.factor))
	} else if p.cycle != nil {
		pairs = append(pairs, assignmentPrefix+formatCycle(p.cycle))
	}

	spec.KafkaConfigs = strings.Join(pairs, " ")
	if setting.Topic.Check(&spec, nil) != nil {
		return spec, errIrregular
	}
	return spec, nil
}

func formatCycle(cycle [][]int32) string {
	var text []byte
	for _, replicas := range cycle {
		for _, id := range replicas {
			text = append(strconv.AppendInt(text, int64(id), 10), ',')
		}
		text[len(text)-1] = '/'
	}
	return string(text[:len(text)-1])
}

// atMost returns the replication factor, limited to the given number of nodes.
func (p placement) atMost(nodes int) int {
	if p.cycle != nil {
		return min(len(p.cycle[0]), nodes)
	}
	return min(cmp.Or(p.factor, nodes), nodes)
}

// replicas returns the replicas of a partition. all lists the nodes, with the leader first.
func (p placement) replicas(partition int, all []int32) []int32 {
	if p.cycle != nil {
		return p.cycle[partition%len(p.cycle)]
	}
	return all[:p.atMost(len(all))]
}

// list returns the replicas of the first partitions.
func (p placement) list(partitions int, all []int32) [][]int32 {
	list := make([][]int32, partitions)
	for i := range list {
		list[i] = p.replicas(i, all)
	}
	return list
}
