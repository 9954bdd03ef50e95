package kafka_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// reporting is the virtual time after which the nodes know of each other's health.
const reporting = 4 * time.Second

// zoned is a cluster whose topic "a" has one record.
type zoned struct {
	*world
	leader, follower, other *brokertest.Node
}

// inZones starts nodes that each have a zone with their own name, unless change says otherwise.
func inZones(t *testing.T, nodes int, change func(*node.Options), f func(*testing.T, *zoned)) {
	suite.Need(t, suite.Check)
	o := brokertest.Options{Nodes: nodes, Change: func(o *node.Options) {
		o.Zone = o.ID
		if change != nil {
			change(o)
		}
	}}

	inWorld(t, o, func(t *testing.T, w *world) {
		w.publish("a", "x")
		time.Sleep(reporting)
		f(t, &zoned{w, w.AwaitLeader(), w.Followers()[0], w.Followers()[1]})
	})
}

func spreading(o *node.Options) {
	o.Zone = ""
	o.SpreadKafkaReads = true
}

// rackReader is the connection of a consumer to one node.
type rackReader struct {
	*kafkatest.Client
	zoned   *zoned
	request *kmsg.FetchRequest
}

// reader returns a consumer of the topic "a" that reads committed records.
func (z *zoned) reader(at *brokertest.Node, rack string) *rackReader {
	r := &rackReader{kafkatest.Dial(z.t, at, "reader"), z, isolatedFetch("a", 0, 1)}
	r.request.Rack = rack
	return r.named("apache-kafka-java", "4.4.0")
}

func (r *rackReader) named(software, version string) *rackReader {
	kafkatest.Do[*kmsg.ApiVersionsResponse](r.Client,
		&kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: software, ClientSoftwareVersion: version})
	return r
}

func (r *rackReader) seek(topic string, partition int32, offset int64) *rackReader {
	asked := &r.request.Topics[0]
	asked.Topic = topic
	asked.Partitions[0].Partition = partition
	asked.Partitions[0].FetchOffset = offset
	return r
}

// patient makes the fetches wait for a minute.
func (r *rackReader) patient() *rackReader {
	r.request.MinBytes = 1
	r.request.MaxWaitMillis = 60_000
	return r
}

// fetch describes an answer: its records, its error, and the node that it names.
func (r *rackReader) fetch() string {
	p := partsOf(r.zoned.t, kafkatest.Do[*kmsg.FetchResponse](r.Client, r.request))[0]

	var words []string
	for _, record := range p.records {
		words = append(words, string(record.Value))
	}
	if p.ErrorCode != 0 {
		words = append(words, failure(p.ErrorCode))
	}
	for _, b := range r.zoned.leader.Replica.View().KafkaBrokers() {
		if b.Number == p.PreferredReadReplica {
			words = append(words, "to "+b.Node)
		}
	}
	return strings.Join(words, " ")
}

func failure(code int16) string { return fmt.Sprint("error ", code) }

func sentTo(n *brokertest.Node) string { return "to " + n.ID }

func sentBackTo(n *brokertest.Node) string { return failure(api.NotLeaderOrFollower) + " " + sentTo(n) }

func TestConsumersReadInTheirZone(t *testing.T) {
	inZones(t, 3, nil, func(t *testing.T, z *zoned) {
		rack := z.follower.ID
		began := time.Now()
		want(t, z.reader(z.leader, rack).patient().fetch(), sentTo(z.follower))
		want(t, time.Since(began) < time.Second, true)
		want(t, z.reader(z.follower, rack).fetch(), "x")
		want(t, z.reader(z.other, rack).fetch(), sentBackTo(z.leader))

		for _, stays := range []string{"", "elsewhere", z.leader.ID} {
			want(t, z.reader(z.leader, stays).fetch(), "x")
		}
		want(t, z.reader(z.leader, rack).seek("a", 0, 2).fetch(), failure(api.OffsetOutOfRange))

		kafkaJS := z.reader(z.other, rack).named("", "")
		kafkaJS.request.Version = 11
		want(t, kafkaJS.fetch(), sentTo(z.leader))
		want(t, z.reader(z.other, rack).named("kafka-python", "3.0.13").fetch(), sentTo(z.leader))

		for _, n := range z.Nodes {
			k := kafkatest.Dial(t, n, "reader")
			brokers := kafkatest.Do[*kmsg.MetadataResponse](k, &kmsg.MetadataRequest{Version: 9}).Brokers
			described := kafkatest.Do[*kmsg.DescribeClusterResponse](k, kmsg.NewPtrDescribeClusterRequest()).Brokers
			want(t, len(brokers), 3)
			for i, b := range brokers {
				want(t, brokerNumber(z.Nodes[*b.Rack]), b.NodeID)
				want(t, *described[i].Rack, *b.Rack)
			}
		}

		status, err := admin.New(z.native).Cluster().Status(t.Context())
		must(t, err)
		for _, m := range status.Members {
			want(t, m.Zone, m.ID)
		}
	})
}

func TestNobodyIsRedirectedByDefault(t *testing.T) {
	inZones(t, 3, func(o *node.Options) { o.Zone = "" }, func(t *testing.T, z *zoned) {
		for _, n := range z.Nodes {
			want(t, z.reader(n, "").fetch(), "x")
			want(t, z.reader(n, z.follower.ID).fetch(), "x")
		}
	})
}

func TestReadsAreSpreadEvenlyAndStably(t *testing.T) {
	inZones(t, 3, spreading, func(t *testing.T, z *zoned) {
		c := console{k: kafkatest.Dial(t, z.leader, "ops"), topic: "wide"}
		want(t, c.create(6, -1, ""), 0)
		for _, p := range c.partitions() {
			want(t, p.Leader, brokerNumber(z.leader))
		}

		routes := func(r *rackReader) string {
			var list []string
			for partition := range int32(6) {
				list = append(list, r.seek("wide", partition, 0).fetch())
			}
			return strings.Join(list, ",")
		}

		first := routes(z.reader(z.leader, ""))
		want(t, strings.Count(first, sentTo(z.follower)), 2)
		want(t, strings.Count(first, sentTo(z.other)), 2)

		// A consumer of idle partitions returns with the same offsets whenever it checks its replica.
		idle := z.reader(z.leader, "")
		for range 4 {
			time.Sleep(reporting)
			want(t, routes(idle), first)
		}

		const none = ",,,,,"
		want(t, routes(z.reader(z.leader, "").named("", "")), none)
		want(t, routes(z.reader(z.leader, "").named("kafka-python", "3.0.13")), none)
		want(t, routes(z.reader(z.leader, "").named("confluent-kafka-go", "2.14.1")), first)
		want(t, routes(z.reader(z.leader, "").named("librdkafka", "2.0.2")), none)
		want(t, routes(z.reader(z.leader, "").named("node-rdkafka", "2.15.0-librdkafka-2.0.2")), none)
		want(t, routes(z.reader(z.leader, "").named("rdkafka-ruby", "0.19.0-librdkafka-2.10.0")), first)
		want(t, routes(z.reader(z.leader, "").named("kgo", "v1.22.3")), none)
		want(t, routes(z.reader(z.leader, "").named("kgo", "v1.22.4")), first)
		want(t, routes(z.reader(z.leader, "").named("sarama", "v1.62.0")), none)
		want(t, routes(z.reader(z.leader, "").named("apache-kafka-java", "3.1.2")), none)
		want(t, routes(z.reader(z.leader, "").named("apache-kafka-java", "3.3.2")), first)
		want(t, routes(z.reader(z.leader, "").named("apache-kafka-java", "7.1.0-ccs")), none)
		want(t, routes(z.reader(z.leader, "").named("apache-kafka-java", "7.4.0-ce")), first)

		// Each follower keeps its two partitions. It also takes those of another node, but only while that is away.
		want(t, strings.Count(routes(z.reader(z.follower, "")), sentBackTo(z.leader)), 4)
		z.Stop(z.other.ID)
		time.Sleep(reporting)
		want(t, strings.Count(routes(z.reader(z.leader, "")), sentTo(z.follower)), 3)
		want(t, strings.Count(routes(z.reader(z.follower, "")), sentBackTo(z.leader)), 2)

		z.Start(z.other.ID)
		time.Sleep(reporting)
		want(t, routes(z.reader(z.leader, "")), first)
		want(t, strings.Count(routes(z.reader(z.follower, "")), sentBackTo(z.leader)), 4)

		// Before version 11, the answer has no field for another node.
		old := z.reader(z.leader, "")
		old.request.Version = 10
		for partition := range int32(6) {
			q := produceRequest("wide", plain(kmsg.Record{Value: []byte("y")}))
			q.Topics[0].Partitions[0].Partition = partition
			kafkatest.Do[*kmsg.ProduceResponse](c.k, q)
		}
		want(t, routes(old), "y,y,y,y,y,y")
	})
}

func TestOnlyTheNamedLeaderRedirectsToListedReplicas(t *testing.T) {
	inZones(t, 3, nil, func(t *testing.T, z *zoned) {
		c := console{k: kafkatest.Dial(t, z.leader, "ops"), topic: "assigned"}
		want(t, c.createAssigned([]int32{brokerNumber(z.follower), brokerNumber(z.other)}), 0)
		z.publish(c.topic, "x")

		read := func(at *brokertest.Node, rack string) string {
			return z.reader(at, rack).patient().seek(c.topic, 0, 0).fetch()
		}
		want(t, read(z.follower, z.other.ID), sentTo(z.other))
		want(t, read(z.follower, z.leader.ID), "x")
		want(t, read(z.leader, z.other.ID), sentBackTo(z.follower))
	})
}

func TestReplicationFactorCoversTheZones(t *testing.T) {
	zones := map[string]string{"n1": "a", "n2": "a", "n3": "b", "n4": "b", "n5": "c"}
	inZones(t, 5, func(o *node.Options) { o.Zone = zones[o.ID] }, func(t *testing.T, z *zoned) {
		c := console{k: kafkatest.Dial(t, z.leader, "ops"), topic: "three"}
		want(t, c.create(1, 3, ""), 0)

		// Some leaders are followed by both other zones anyway.
		for range 5 {
			var covered []string
			for _, n := range z.Nodes {
				if slices.Contains(c.partitions()[0].Replicas, brokerNumber(n)) {
					covered = append(covered, zones[n.ID])
				}
			}
			slices.Sort(covered)
			want(t, fmt.Sprint(covered), "[a b c]")

			z.AwaitLeader().Replica.TransferLeadership(t.Context())
			time.Sleep(reporting)
		}
	})
}

func TestQueuesAreReadFromTheLeader(t *testing.T) {
	inZones(t, 3, nil, func(t *testing.T, z *zoned) {
		z.alter("a", client.TopicSpec{Queue: true})
		time.Sleep(reporting)

		want(t, z.reader(z.leader, z.follower.ID).fetch(), "x")
		want(t, z.reader(z.follower, z.follower.ID).fetch(), sentBackTo(z.leader))

		// An assignment does not change that.
		c := console{k: kafkatest.Dial(t, z.leader, "ops"), topic: "assigned"}
		want(t, c.createAssigned([]int32{brokerNumber(z.follower)}), 0)
		z.alter(c.topic, client.TopicSpec{Queue: true, KafkaConfigs: fmt.Sprint("assignment=", brokerNumber(z.follower))})
		want(t, len(c.partitions()[0].Replicas), 1)
		want(t, c.partitions()[0].Leader, brokerNumber(z.leader))
	})
}

func TestFollowerWithAFullLimitSendsBack(t *testing.T) {
	inZones(t, 3, nil, func(t *testing.T, z *zoned) {
		fetchAtTheLimit := func(n *brokertest.Node) string {
			r := z.reader(n, z.follower.ID)
			for _, c := range (*brokertest.Field[*session.Node](n.Broker, "node")).Callers() {
				c.Account.Partitions.Add(session.PartitionsPerIdentity)
			}
			return r.fetch()
		}

		want(t, fetchAtTheLimit(z.follower), sentBackTo(z.leader))
		want(t, fetchAtTheLimit(z.leader), failure(api.PolicyViolation))
	})
}

func TestLaggingFollowerLosesItsConsumers(t *testing.T) {
	// With this timeout, the follower keeps its clients while it does not hear from the leader.
	patient := func(o *node.Options) { o.Peers.Election = 5 * time.Second }

	inZones(t, 3, patient, func(t *testing.T, z *zoned) {
		rack := z.follower.ID
		writer := kafkatest.Dial(t, z.leader, "app")
		fallBehind := func(value string) {
			z.Peers.Hold(z.leader.ID, z.follower.ID)
			want(t, produce(writer, "a", plain(kmsg.Record{Value: []byte(value)})).ErrorCode, 0)
		}

		// By the time of the refusal, the follower may have forgotten who leads.
		wantRefused := func(r *rackReader) {
			t.Helper()
			want(t, strings.TrimSuffix(r.fetch(), " "+sentTo(z.leader)), failure(api.NotLeaderOrFollower))
		}

		catchUp := func() {
			z.Peers.Release(z.leader.ID, z.follower.ID)
			time.Sleep(2 * reporting)
			want(t, z.reader(z.leader, rack).fetch(), sentTo(z.follower))
		}

		consumer := z.reader(z.follower, rack)
		want(t, consumer.fetch(), "x")

		// First it gets no new consumers. Then it wakes those that wait, and sends them back.
		fallBehind("y")
		time.Sleep(3100 * time.Millisecond)
		want(t, z.reader(z.leader, rack).fetch(), "x y")
		want(t, consumer.fetch(), "x")
		wantRefused(consumer.patient().seek("a", 0, 1))
		catchUp()

		// A consumer that is ahead of the follower must keep its offset.
		fallBehind("z")
		wantRefused(consumer.seek("a", 0, 3))
		catchUp()

		// A new consumer gets all that was acknowledged before it came.
		fallBehind("last")
		time.AfterFunc(time.Second, func() { z.Peers.Release(z.leader.ID, z.follower.ID) })
		want(t, z.reader(z.follower, rack).fetch(), "x y z last")
	})
}

func TestJavaConsumerKeepsItsFollowerThroughASlowElection(t *testing.T) {
	inZones(t, 3, func(o *node.Options) { o.Peers.Election = time.Second }, func(t *testing.T, z *zoned) {
		id := z.follower.ID
		java := z.reader(z.follower, id)
		impatient := z.reader(z.follower, id)
		franz := z.reader(z.follower, id).named("kgo", "v1.22.5")

		getsMetadata := func(r *rackReader) bool {
			q := &kmsg.MetadataRequest{Version: 9}
			if r.Send(q) != nil {
				return false
			}
			_, err := r.Receive(q)
			return err == nil
		}
		for _, r := range []*rackReader{java, impatient, franz} {
			want(t, getsMetadata(r), true)
			want(t, r.fetch(), "x")
		}

		// The node must not name itself as the leader, and must not keep a client that ignores errors.
		z.Peers.Hold(z.leader.ID, id)
		want(t, getsMetadata(impatient), false)
		must(t, franz.Send(franz.request))
		if a, err := franz.Receive(franz.request); err == nil {
			t.Errorf("franz-go got %+v, want the end of its connection", a)
		}
		want(t, java.fetch(), failure(api.NotLeaderOrFollower))

		z.Peers.Release(z.leader.ID, id)
		time.Sleep(reporting)
		want(t, getsMetadata(java), true)
		want(t, java.fetch(), "x")
	})
}

func TestNoConsumerIsSentToAnAbsentNode(t *testing.T) {
	inZones(t, 3, nil, func(t *testing.T, z *zoned) {
		id := z.follower.ID
		wantAbsentUntil := func(comeBack func()) {
			t.Helper()
			synctest.Wait()
			want(t, z.reader(z.leader, id).fetch(), "x")

			comeBack()
			time.Sleep(reporting)
			want(t, z.reader(z.leader, id).fetch(), sentTo(z.follower))
		}

		z.follower.Broker.SetServingKafka(false)
		want(t, z.reader(z.follower, id).fetch(), sentBackTo(z.leader))
		wantAbsentUntil(func() { z.follower.Broker.SetServingKafka(true) })

		z.Peers.Hold(id, z.leader.ID)
		time.Sleep(1600 * time.Millisecond)
		wantAbsentUntil(func() { z.Peers.Release(id, z.leader.ID) })

		z.Stop(id)
		wantAbsentUntil(func() { z.Start(id) })

		z.Kill(id)
		wantAbsentUntil(func() { z.Start(id) })
	})
}

func TestStandbyHasNoConsumers(t *testing.T) {
	inZones(t, 3, brokertest.IgnorePeerPort, func(t *testing.T, z *zoned) {
		id := z.follower.ID
		must(t, admin.New(z.native).Cluster().JoinStandby(t.Context(), id, id+brokertest.PeerPort))

		want(t, z.reader(z.leader, id).fetch(), "x")
		time.Sleep(reporting)
		want(t, z.reader(z.follower, id).fetch(), sentBackTo(z.leader))
	})
}

func TestLeaderServesAConsumerThatCannotUseItsReplica(t *testing.T) {
	inZones(t, 3, nil, func(t *testing.T, z *zoned) {
		stuck := z.reader(z.leader, z.follower.ID)
		for _, avoided := range []time.Duration{time.Minute, 2 * time.Minute} {
			for range 5 {
				want(t, stuck.fetch(), sentTo(z.follower))
				time.Sleep(time.Second)
			}

			want(t, stuck.fetch(), "x")
			time.Sleep(avoided - time.Second)
			want(t, stuck.fetch(), "x")
			want(t, z.reader(z.leader, z.follower.ID).fetch(), sentTo(z.follower))
			time.Sleep(time.Second)
		}

		advancing := z.reader(z.leader, z.follower.ID)
		for offset := range int64(5) {
			z.publish("a", "y")
			want(t, advancing.seek("a", 0, offset).fetch(), sentTo(z.follower))
			time.Sleep(reporting)
		}
	})
}

func TestFollowerKeepsIsolationRightsAndQuotas(t *testing.T) {
	inZones(t, 3, nil, func(t *testing.T, z *zoned) {
		rack := z.follower.ID
		p := z.producer("app", "p")
		want(t, p.Produce("a", "aborted")|p.End(false)|p.Produce("a", "committed")|p.End(true)|p.Produce("a", "open"), 0)
		z.publish("b", strings.Repeat("x", 1000))
		z.leader.SetPolicy(t, brokertest.Policy+`quotas: [{identity: "spiffe://test.example/client/reader", read: 1KiB/s}]`)
		time.Sleep(reporting)
		want(t, z.reader(z.follower, rack).fetch(), "x committed")

		throttled := z.reader(z.follower, rack).patient().seek("b", 0, 0)
		began := time.Now()
		for range 6 {
			want(t, len(throttled.fetch()), 1000)
		}
		want(t, time.Since(began) > 5*time.Second, true)

		// Without the right, a client does not even learn where the topic is read.
		z.leader.SetPolicy(t, brokertest.PolicyFor("reader", "subscribe", "b"))
		time.Sleep(reporting)
		for _, n := range z.Nodes {
			want(t, z.reader(n, rack).fetch(), failure(api.TopicAuthorizationFailed))
		}
	})
}

func TestFollowerReadsTheTierOrSendsBack(t *testing.T) {
	_, key, err := archive.GenerateKey()
	must(t, err)
	recipients, err := archive.ParseRecipients([]string{key})
	must(t, err)

	shared, mounts := t.TempDir(), t.TempDir()
	withBucket := func(o *node.Options) {
		mount := filepath.Join(mounts, o.ID)
		must(t, os.Symlink(shared, mount))

		b, err := bucket.Open("file://" + mount)
		must(t, err)
		o.Replica.Archive = &cluster.ArchiveOptions{Bucket: b, Recipients: recipients, Keep: time.Hour}
	}

	inZones(t, 3, withBucket, func(t *testing.T, z *zoned) {
		z.alter("a", client.TopicSpec{Tiered: true, LocalAge: 5 * time.Second})
		time.Sleep(time.Minute)
		want(t, z.follower.Replica.TierStatus().LocalBytes, 0)
		want(t, z.reader(z.follower, z.follower.ID).patient().fetch(), "x")

		must(t, os.Remove(filepath.Join(mounts, z.other.ID)))
		want(t, z.reader(z.other, z.other.ID).patient().fetch(), sentBackTo(z.leader))
	})
}
