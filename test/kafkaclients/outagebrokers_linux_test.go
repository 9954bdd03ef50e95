package clients

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/apachekafka"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/kafkaclients/driver"
)

// waxwing implements brokers.
type waxwing struct{}

// startWaxwingTrial starts three nodes as `cluster init` configures them, with the memory that the Helm chart gives.
func startWaxwingTrial(t *testing.T, binary string, o outage) *trial {
	cluster := processtest.Init(t, processtest.Options{Nodes: 3, Kafka: true, HTTPS: true, Binary: binary,
		Settings: map[string]string{"node.memory_bytes": "1GiB", "kafka.spread_reads": fmt.Sprint(o.spreadReads)}})
	m := &matrix{cluster: cluster}
	tr := &trial{cell: m.newCell(t, library{}, o.name), brokers: waxwing{}, victim: cluster.IDs[0],
		links: processtest.NewLinks(t, cluster, cluster.IDs...)}
	if o.prepare != nil {
		o.prepare(tr)
	}

	for _, id := range cluster.IDs {
		tr.links.Spawn(id)
	}
	cluster.Await(cluster.IDs...)
	m.native = cluster.Dial(t, cluster.ClientOptions(nativeName, 1))

	return tr
}

// chooseVictim moves the leadership to the victim, or away from it.
func (waxwing) chooseVictim(tr *trial, o outage) {
	if o.ofFollower {
		tr.moveLeader(tr.fromVictim()[1])
	} else {
		tr.moveLeader(tr.victim)
	}
}

func (waxwing) createTopic(tr *trial, s *service) {
	tr.create(s.topic, driver.Partitions)
	if s.isNative {
		_, err := tr.native.Groups().Create(tr.ctx, s.topic, client.GroupSpec{Topics: []string{s.topic}}, client.Earliest())
		tr.must(err)
	}
}

// start waits for /readyz, as Kubernetes does.
func (waxwing) start(tr *trial, id string) {
	tr.links.Spawn(id)

	probe := tr.newCaller(nativeName, id)
	poll.Until(tr, id+" to be ready", servicePace, poll.Timeout, func() error {
		return probe.call(tr.ctx, http.MethodGet, "/readyz", nil, nil)
	})
}

func (waxwing) judge(tr *trial, o outage, s *service) {
	if s.stalled && !stallsOnKafka[o.name+"/"+s.name] {
		tr.Errorf("%s did not go on during the fault", s.name)
	}
	if s.stuck {
		tr.Errorf("%s did not go on after the fault", s.name)
	}
	if o.keepsPosition && s.library.checksEpochs && s.countRewinds() > 0 {
		tr.Errorf("the reader of %s went back to offsets that it had read", s.name)
	}
	if unread := s.unread(); len(unread) > 0 {
		tr.Errorf("the group of %s has not read %d acknowledged records, such as %d", s.name, len(unread), unread[0])
	}

	// A record that was read before the fault must still be there.
	sub, err := tr.native.Subscribe(tr.ctx, client.SubscribeOptions{Topics: []string{s.topic}, From: client.Earliest(),
		StopAtEnd: true})
	tr.must(err)
	defer sub.Close()

	stored := map[int]bool{}
	for m, err := range sub.Messages(tr.ctx) {
		tr.must(err)
		stored[numberOf(m.Body)] = true
	}

	missing := slices.DeleteFunc(s.acknowledged(), func(number int) bool { return stored[number] })
	if len(missing) > 0 {
		tr.Errorf("the topic of %s lacks %d acknowledged records, such as %d", s.name, len(missing), missing[0])
	}
}

// apacheKafka implements brokers. All trials share its three nodes, because these take long to start.
type apacheKafka struct {
	*matrix
	links    *processtest.Links
	commands map[string]launch.Options // by node
}

// startApacheKafka starts three nodes with Kafka's own timeouts. All their traffic with each other passes the links.
func startApacheKafka(t *testing.T) *apacheKafka {
	if err := apachekafka.Need(); err != nil {
		t.Skip(err)
	}

	cluster := processtest.New(t, processtest.Options{Nodes: 3, Kafka: true}) // for its CA, ports and processes
	k := &apacheKafka{matrix: &matrix{cluster: cluster}, links: processtest.NewLinks(t, cluster, cluster.IDs...),
		commands: map[string]launch.Options{}}

	// With one partition, all groups have the same coordinator, as in Waxwing.
	options := apachekafka.Options{Site: cluster.Site, JVM: apachekafka.QuickJVM,
		NodeSettings: map[string]map[string]string{}, Settings: map[string]string{
			"offsets.topic.num.partitions":         "1",
			"transaction.state.log.num.partitions": "1",
			"inter.broker.listener.name":           "BROKERS",
			"listener.security.protocol.map":       "SSL:SSL,CONTROLLER:SSL,BROKERS:SSL",
		}}
	for _, id := range cluster.IDs {
		a := cluster.Address(id)
		options.Nodes = append(options.Nodes, launch.Node{ID: id, Client: a.Kafka, Peer: a.Peer})
		options.NodeSettings[id] = map[string]string{
			"listeners": fmt.Sprintf("SSL://%s,CONTROLLER://%s,BROKERS://%s",
				a.Kafka, k.links.PeerTarget(id), k.links.Relay(id, a.Client)),
			"advertised.listeners": fmt.Sprintf("SSL://%s,CONTROLLER://%s,BROKERS://%s", a.Kafka, a.Peer, a.Client),
		}
	}

	commands, err := apachekafka.Prepare(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	for i, id := range cluster.IDs {
		k.commands[id] = commands[i]
		cluster.SpawnWith(id, commands[i])
	}
	for _, p := range cluster.Processes() {
		if err := apachekafka.Await(t.Context(), p); err != nil {
			t.Fatal(err)
		}
	}

	return k
}

// newTrial makes the coordinator of the groups the victim. createTopic also makes it the leader of all partitions.
func (k *apacheKafka) newTrial(t *testing.T, o outage) *trial {
	tr := &trial{cell: k.newCell(t, library{}, o.name), brokers: k, links: k.links}
	observer := tr.kafkaClient(nativeName)
	k.awaitReplicas(tr, observer)

	poll.Until(t, "a coordinator", servicePace, poll.Timeout, func() error {
		a, err := (&kmsg.FindCoordinatorRequest{CoordinatorKey: "any"}).RequestWith(tr.ctx, observer)
		if err == nil {
			err = kerr.ErrorForCode(a.ErrorCode)
		}
		if err == nil {
			tr.victim = k.cluster.IDs[a.NodeID-1]
		}
		return err
	})

	return tr
}

// chooseVictim has nothing to do, because newTrial has chosen.
func (*apacheKafka) chooseVictim(*trial, outage) {}

func (k *apacheKafka) createTopic(tr *trial, s *service) {
	var replicas []int32
	for _, id := range tr.fromVictim() {
		replicas = append(replicas, int32(slices.Index(k.cluster.IDs, id)+1))
	}

	topic := kmsg.CreateTopicsRequestTopic{Topic: s.topic, NumPartitions: -1, ReplicationFactor: -1}
	for partition := range int32(driver.Partitions) {
		topic.ReplicaAssignment = append(topic.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: partition, Replicas: replicas})
	}

	q := kmsg.NewPtrCreateTopicsRequest()
	q.Topics = append(q.Topics, topic)
	a, err := q.RequestWith(tr.ctx, tr.kafkaClient(nativeName))
	tr.must(err)
	tr.must(kerr.ErrorForCode(a.Topics[0].ErrorCode))
}

func (k *apacheKafka) start(tr *trial, id string) {
	tr.must(apachekafka.Await(tr.ctx, k.cluster.SpawnWith(id, k.commands[id])))
	k.awaitReplicas(tr, tr.kafkaClient(nativeName))
}

// awaitReplicas waits until all replicas are in sync.
func (k *apacheKafka) awaitReplicas(tr *trial, observer *kgo.Client) {
	poll.Until(tr, "the replicas", driver.Interval, poll.Timeout, func() error {
		a, err := kmsg.NewPtrMetadataRequest().RequestWith(tr.ctx, observer)
		if err != nil {
			return err
		}
		if len(a.Brokers) < len(k.cluster.IDs) {
			return errors.New("a broker is missing")
		}

		for _, topic := range a.Topics {
			for _, p := range topic.Partitions {
				if len(p.ISR) < len(p.Replicas) {
					return fmt.Errorf("only the replicas %v of %s are in sync", p.ISR, *topic.Topic)
				}
			}
		}
		return nil
	})
}

// judge accepts anything. For example, sarama waits only for the leader by default, and so can lose records.
func (*apacheKafka) judge(*trial, outage, *service) {}
