package kafka_test

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/memberstate"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// inBubble runs a test with virtual time.
func inBubble(t *testing.T, o brokertest.Options, f func(*testing.T, *brokertest.Cluster)) {
	synctest.Test(t, func(t *testing.T) {
		o.Memory, o.AllPorts = true, true
		f(t, brokertest.StartCluster(t, o))
	})
}

// wantClosed checks that the broker closes a connection within a time, and sends nothing.
func wantClosed(t *testing.T, k *kafkatest.Client, within time.Duration) {
	t.Helper()
	k.Conn.SetReadDeadline(time.Now().Add(within))
	if got, err := io.ReadAll(k.Conn); len(got) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("got %d bytes and %v, want a closed connection", len(got), err)
	}
}

func TestAnswersKeepTheirOrder(t *testing.T) {
	inBubble(t, brokertest.Options{}, func(t *testing.T, c *brokertest.Cluster) {
		k := kafkatest.Dial(t, c.Nodes["n1"], "a")
		create, find := sample(kmsg.Metadata, 3, 1, 1), sample(kmsg.Metadata, 12, 1, 1)
		for _, q := range []kmsg.Request{&kmsg.ApiVersionsRequest{Version: 99}, find, create, find} {
			k.Send(q)
		}

		for _, step := range []struct {
			q    kmsg.Request
			want string
		}{{&kmsg.ApiVersionsRequest{}, `"ErrorCode":35,"ApiKeys":[{"ApiKey":18`}, {find, `"ErrorCode":3,`},
			{create, `"Partition":0`}, {find, `"Partition":0`}} {
			if a, err := k.Receive(step.q); err != nil || !strings.Contains(asText(a), step.want) {
				t.Errorf("%v, %s, want %s", err, asText(a), step.want)
			}
		}
	})
}

func TestBadRequestsAreLogged(t *testing.T) {
	var log brokerLog
	inBubble(t, brokertest.Options{Change: log.attach}, func(t *testing.T, c *brokertest.Cluster) {
		frame := func(q kmsg.Request) string { return string(kafkatest.Frame(q, 1)) }
		whole := frame(&kmsg.MetadataRequest{})
		for want, sent := range map[string]string{
			"SASLHandshake.*not supported": frame(&kmsg.SASLHandshakeRequest{}),
			"only versions 0 to 12":        frame(&kmsg.MetadataRequest{Version: 13}),
			"the limit is 33554432":        "\xff\xff\xff\xff" + whole[4:12],
			"shorter than its header":      "\x00\x00\x00\x01" + whole[4:12],
			"longer than the request":      whole[:len(whole)-1] + "\x01",
			"more than 524288":             frame(&kmsg.DeleteTopicsRequest{Version: 5, TopicNames: make([]string, 524289)}),
		} {
			k := kafkatest.Dial(t, c.Nodes["n1"], "a")
			io.WriteString(k.Conn, sent)
			wantClosed(t, k, time.Second)
			log.want(t, "client/a.*"+want)
		}

		for _, part := range []string{whole[:1], whole[:13]} {
			k := kafkatest.Dial(t, c.Nodes["n1"], "a")
			io.WriteString(k.Conn, part)
			wantClosed(t, k, 31*time.Second)
		}
	})
}

func TestRequestMustFitTheMemory(t *testing.T) {
	var log brokerLog
	limits := session.DefaultLimits()
	limits.MemoryBytes = 256 << 20
	inBubble(t, brokertest.Options{Change: log.attach, Limits: limits}, func(t *testing.T, c *brokertest.Cluster) {
		k := kafkatest.Dial(t, c.Nodes["n1"], "a")
		io.WriteString(k.Conn, "\x02\x00\x00\x00"+string(kafkatest.Frame(&kmsg.ProduceRequest{Version: 7}, 1)[4:12]))
		wantClosed(t, k, time.Second)
		log.want(t, "client/a.*the limit is 16777216")
	})
}

// TestLargeRequestGetsAnError: clients would repeat the request for ever if they only lost their connection.
func TestLargeRequestGetsAnError(t *testing.T) {
	var log brokerLog
	limits := session.DefaultLimits()
	limits.MemoryBytes = 256 << 20
	inBubble(t, brokertest.Options{Change: log.attach, Limits: limits}, func(t *testing.T, c *brokertest.Cluster) {
		k := kafkatest.Dial(t, c.Nodes["n1"], "a")
		for want, q := range map[string]kmsg.Request{
			"the limit is 2097152": &kmsg.JoinGroupRequest{
				Protocols: []kmsg.JoinGroupRequestProtocol{{Metadata: make([]byte, 2<<20)}}},
			"more than 32768": sample(kmsg.Fetch, 12, 1, 33_000),
		} {
			if text := asText(kafkatest.Do[kmsg.Response](k, q)); !strings.Contains(text, `"ErrorCode":42`) {
				t.Errorf("%T: %.300s", q, text)
			}
			log.want(t, "client/a.*"+want)
		}

		createSampleTopic(k)
	})
}

// TestWaitingRequestsKeepNoPadding: a join or a fetch gives its reservation back while it waits, for as long as its
// client likes.
func TestWaitingRequestsKeepNoPadding(t *testing.T) {
	heap := func() int {
		var m runtime.MemStats
		synctest.Wait()
		runtime.GC()
		runtime.GC() // for the pools
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	inBubble(t, brokertest.Options{}, func(t *testing.T, c *brokertest.Cluster) {
		padding, k := strings.Repeat("x", 4<<20), kafkatest.Dial(t, c.Nodes["n1"], "a")
		kafkatest.Do[kmsg.Response](k, &kmsg.CreateTopicsRequest{
			Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "empty", NumPartitions: 1, ReplicationFactor: -1}}})
		join := &kmsg.JoinGroupRequest{Version: 9, Group: "g", ProtocolType: "any", SessionTimeoutMillis: 60_000,
			InstanceID: new("silent"), Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}}}
		kafkatest.Do[kmsg.Response](k, join)
		join.Reason = &padding
		fetch := &kmsg.FetchRequest{Version: 12, MinBytes: 1, MaxWaitMillis: 10_000, Rack: padding,
			Topics: []kmsg.FetchRequestTopic{{Topic: "empty",
				Partitions: []kmsg.FetchRequestTopicPartition{{CurrentLeaderEpoch: -1}}}}}

		for _, q := range []kmsg.Request{join, fetch} {
			before := heap()
			for i := range 10 {
				join.InstanceID = new(fmt.Sprint(i))
				if err := kafkatest.Dial(t, c.Nodes["n1"], "a").Send(q); err != nil {
					t.Fatal(err)
				}
			}

			if kept := heap() - before; kept > 5*len(padding) {
				t.Errorf("ten of %T keep %d MiB", q, kept>>20)
			}
		}
	})
}

// TestRequestsCanNameAllTopics uses long names, and as many partitions as an identity may have with 1 GiB.
func TestRequestsCanNameAllTopics(t *testing.T) {
	suite.Need(t, suite.Check)
	const topics, partitions = 3000, 4
	limits := session.DefaultLimits()
	limits.MemoryBytes = 1 << 30
	inBubble(t, brokertest.Options{Limits: limits}, func(t *testing.T, c *brokertest.Cluster) {
		k := kafkatest.Dial(t, c.Nodes["n1"], "a")
		do := func(q kmsg.Request) kmsg.Response {
			t.Helper()
			a := kafkatest.Do[kmsg.Response](k, q)
			if found := regexp.MustCompile(`"ErrorCode":[^0].{0,200}`).FindString(asText(a)); found != "" {
				t.Fatalf("%T: %s", q, found)
			}
			return a
		}

		create, metadata := &kmsg.CreateTopicsRequest{Version: 2}, &kmsg.MetadataRequest{Version: 9}
		fetch, commit := &kmsg.FetchRequest{Version: 8}, &kmsg.OffsetCommitRequest{Version: 8, Group: "g"}
		offsets, subscription := &kmsg.OffsetFetchRequest{Version: 7, Group: "g"}, kmsg.ConsumerMemberMetadata{}
		for i := range topics {
			name := fmt.Sprintf("%0200d", i)
			create.Topics = append(create.Topics,
				kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: partitions, ReplicationFactor: -1})
			metadata.Topics = append(metadata.Topics, kmsg.MetadataRequestTopic{Topic: &name})
			read, done := kmsg.FetchRequestTopic{Topic: name}, kmsg.OffsetCommitRequestTopic{Topic: name}
			for p := range int32(partitions) {
				read.Partitions = append(read.Partitions, kmsg.FetchRequestTopicPartition{Partition: p})
				done.Partitions = append(done.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: p, LeaderEpoch: -1})
			}

			fetch.Topics, commit.Topics = append(fetch.Topics, read), append(commit.Topics, done)
			offsets.Topics = append(offsets.Topics, kmsg.OffsetFetchRequestTopic{Topic: name, Partitions: []int32{3}})
			subscription.Topics = append(subscription.Topics, name)
		}

		do(create)
		do(metadata)
		do(fetch)
		encoded := subscription.AppendTo(nil)
		member := do(&kmsg.JoinGroupRequest{Version: 3, Group: "g", ProtocolType: "consumer", SessionTimeoutMillis: 60_000,
			RebalanceTimeoutMillis: 60_000, Protocols: []kmsg.JoinGroupRequestProtocol{
				{Name: "range", Metadata: encoded}, {Name: "sticky", Metadata: encoded}}}).(*kmsg.JoinGroupResponse)
		do(&kmsg.SyncGroupRequest{Group: "g", Generation: member.Generation, MemberID: member.MemberID,
			GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{
				{MemberID: member.MemberID, MemberAssignment: make([]byte, 2*len(encoded))}}})
		commit.Generation, commit.MemberID = member.Generation, member.MemberID
		do(commit)
		if got := do(offsets).(*kmsg.OffsetFetchResponse).Topics[topics-1].Partitions[0].Offset; got != 0 {
			t.Errorf("the last committed offset is %d", got)
		}
	})
}

func TestSessionsEnd(t *testing.T) {
	var log brokerLog
	limits := session.DefaultLimits()
	limits.ConnectionsPerIdentity = 1
	inBubble(t, brokertest.Options{Change: log.attach, Limits: limits}, func(t *testing.T, c *brokertest.Cluster) {
		thief := kafkatest.Dial(t, c.Nodes["n1"], "thief")
		createSampleTopic(thief)

		excess := kafkatest.Dial(t, c.Nodes["n1"], "thief")
		for version, code := range map[int16]int16{0: api.PolicyViolation, 4: api.ThrottlingQuotaExceeded,
			99: api.UnsupportedVersion} {
			q := &kmsg.ApiVersionsRequest{Version: version}
			want(t, excess.Send(q), nil)
			if code == api.UnsupportedVersion {
				q.Version = 0 // of the response
			}
			a, err := excess.Receive(q)
			want(t, err, nil)
			want(t, a.(*kmsg.ApiVersionsResponse).ErrorCode, code)
		}
		wantClosed(t, excess, 2*time.Second)
		log.want(t, "refused.*thief.*connections_per_identity")
		entry := admin.Revocation{Identity: "spiffe://test.example/client/thief"}
		if _, err := admin.New(c.Native("root")).Revocations().Add(t.Context(), entry, admin.RevokeOptions{}); err != nil {
			t.Fatal(err)
		}

		wantClosed(t, thief, time.Second)
		log.want(t, "connection closed.*thief.*revoked")
		wantClosed(t, kafkatest.Dial(t, c.Nodes["n1"], "thief"), time.Second)
		log.want(t, "handshake refused.*kafka.*thief.*revoked")
		wantClosed(t, kafkatest.DialWith(t, c.Nodes["n1"], c.PKI.Broker("n1")), time.Second)
		log.want(t, "no client permissions")
		wantClosed(t, kafkatest.DialWith(t, c.Nodes["n1"], identitytest.New(t).Client("stranger")), time.Second)
		log.want(t, "handshake refused.*kafka")
		brief := c.PKI.Must(ca.Request{Name: "brief", TTL: 20 * time.Second})
		wantClosed(t, kafkatest.DialWith(t, c.Nodes["n1"], brief), time.Minute)
		log.want(t, "connection closed.*brief.*expired")
	})
}

// TestLargeRequestsWaitForTheBudget fills an identity's budget with requests that never arrive.
func TestLargeRequestsWaitForTheBudget(t *testing.T) {
	limits := session.DefaultLimits()
	limits.InFlightBytes = limits.WindowBytes
	inBubble(t, brokertest.Options{Limits: limits}, func(t *testing.T, c *brokertest.Cluster) {
		large := sample(kmsg.Metadata, 4, 32000, 1)
		frame, cert := kafkatest.Frame(large, 1), c.PKI.Client("a")
		for range limits.InFlightBytes / len(frame) {
			kafkatest.DialWith(t, c.Nodes["n1"], cert).Conn.Write(frame[:12])
		}

		synctest.Wait()
		waits := func(name string, q kmsg.Request) bool {
			began := time.Now()
			kafkatest.Do[kmsg.Response](kafkatest.Dial(t, c.Nodes["n1"], name), q)
			return time.Since(began) > 10*time.Second
		}

		other := waits("b", large)
		small := waits("a", &kmsg.MetadataRequest{})
		own := waits("a", large)
		if other || small || !own {
			t.Errorf("another identity waits: %v, a small request: %v, a large one: %v", other, small, own)
		}
	})
}

func TestClientThatDoesNotReadIsClosed(t *testing.T) {
	suite.Need(t, suite.Full)
	var log brokerLog
	inBubble(t, brokertest.Options{Change: log.attach}, func(t *testing.T, c *brokertest.Cluster) {
		k := kafkatest.Dial(t, c.Nodes["n1"], "a")
		frame := kafkatest.Frame(sample(kmsg.Produce, 9, 100, 1), 1)
		k.Conn.SetWriteDeadline(time.Now().Add(time.Minute))
		for sent := 0; ; sent += len(frame) {
			_, err := k.Conn.Write(frame)
			if sent > 32<<20 || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatalf("%v after %d bytes", err, sent)
			}
			if err != nil {
				break
			}
		}

		<-log.gone
	})
}

func TestBrokersOfACluster(t *testing.T) {
	suite.Need(t, suite.Full)
	inBubble(t, brokertest.Options{Nodes: 3}, func(t *testing.T, c *brokertest.Cluster) {
		numbers := map[string]int32{}
		check := func(n *brokertest.Node, brokers int) {
			a := kafkatest.Do[*kmsg.MetadataResponse](kafkatest.Dial(t, n, "a"), sample(kmsg.Metadata, 3, 1, 1))
			for _, b := range a.Brokers {
				address := fmt.Sprint(b.Host, ":", b.Port)
				numbers[address] = cmp.Or(numbers[address], b.NodeID)
				if numbers[address] != b.NodeID {
					t.Errorf("%s has the numbers %d and %d", address, numbers[address], b.NodeID)
				}
			}

			if p := a.Topics[0].Partitions[0]; len(a.Brokers) != brokers || len(p.ISR) != brokers || len(p.Replicas) != 3 ||
				p.Leader != numbers[c.AwaitLeader().KafkaAddr()] {
				t.Errorf("%s: %s", n.ID, asText(a))
			}
		}

		for _, n := range c.Nodes {
			check(n, 3)
		}

		second, last := c.Followers()[0], c.Followers()[1]
		c.Stop(c.Leader().ID)
		time.Sleep(5 * time.Second)
		check(last, 2)
		k := kafkatest.Dial(t, last, "a")
		c.Stop(second.ID)
		wantClosed(t, k, time.Minute)
		k = kafkatest.Dial(t, last, "a")
		k.Send(&kmsg.MetadataRequest{Version: 9}) // After version 0, the node waits a second.
		wantClosed(t, k, time.Second)
	})
}

// TestStandbyIsNoBroker: no node names a standby to Kafka clients, not even the standby itself.
func TestStandbyIsNoBroker(t *testing.T) {
	suite.Need(t, suite.Full)
	inBubble(t, brokertest.Options{Nodes: 3}, func(t *testing.T, c *brokertest.Cluster) {
		standby := c.Followers()[0]
		mark := state.Encode(&memberstate.SetStandby{Node: standby.ID, Peer: standby.ID})
		if _, _, err := c.Leader().Replica.ProposeAndWait(t.Context(), mark); err != nil {
			t.Fatal(err)
		}

		time.Sleep(time.Second)
		for _, n := range c.Nodes {
			a := kafkatest.Do[*kmsg.MetadataResponse](kafkatest.Dial(t, n, "a"), sample(kmsg.Metadata, 3, 1, 1))
			if p := a.Topics[0].Partitions[0]; len(a.Brokers) != 2 || len(p.Replicas) != 2 || p.Leader < 0 ||
				strings.Contains(asText(a), standby.ID+".client") {
				t.Errorf("%s: %s", n.ID, asText(a))
			}
		}
	})
}

// TestRequestsBelowAtAndAboveTheirLimits uses the smallest node, which takes 2 MiB and 32,768 entries in a request.
func TestRequestsBelowAtAndAboveTheirLimits(t *testing.T) {
	withEntries := func(count int) []byte {
		return kafkatest.Frame(&kmsg.DescribeGroupsRequest{Groups: make([]string, count)}, 1)
	}
	withBytes := func(size int) []byte {
		q := &kmsg.DescribeGroupsRequest{Groups: slices.Repeat([]string{strings.Repeat("x", 30_000)}, size/30_000+1)}
		excess := len(kafkatest.Frame(q, 1)) - 12 - size // the fixed part of the header does not count
		q.Groups[0] = q.Groups[0][excess:]

		return kafkatest.Frame(q, 1)
	}

	limits := session.DefaultLimits()
	limits.MemoryBytes = 256 << 20
	limits.RecordBytes = 1 << 20
	limits.BatchBytes = 1 << 20
	inBubble(t, brokertest.Options{Limits: limits}, func(t *testing.T, c *brokertest.Cluster) {
		for limit, request := range map[int]func(int) []byte{32_768: withEntries, 2 << 20: withBytes} {
			for size := limit - 1; size <= limit+1; size++ {
				k := kafkatest.Dial(t, c.Nodes["n1"], "a")
				k.Conn.Write(request(size))

				_, err := k.Conn.Read(make([]byte, 1))
				if answered := err == nil; answered != (size <= limit) {
					t.Errorf("size %d with a limit of %d: answered is %t, %v", size, limit, answered, err)
				}
				k.Conn.Close()
			}
		}
	})
}
