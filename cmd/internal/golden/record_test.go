package golden

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"regexp"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
)

// recordGo runs the Go client through a proxy that ends its TLS.
func recordGo(s *session) {
	ctx, ended := s.t.Context(), make(chan struct{})
	listener := must(s.Cluster.Clients.Listen("proxy:7420"))
	defer listener.Close()

	config := &tls.Config{Certificates: []tls.Certificate{s.PKI.Broker("n1").TLS()},
		NextProtos: []string{identity.ALPNClient}, ClientAuth: tls.RequireAnyClientCert}
	go func() {
		defer close(ended)
		conn := tls.Server(must(listener.Accept()), config)
		defer conn.Close()

		go io.Copy(conn, s.conn)
		for frames := protocol.NewFrameReader(conn, 1<<20); ; {
			body, err := frames.Next()
			if err != nil {
				return
			}
			s.sent = append(s.sent, withLength(body))
			s.conn.Write(withLength(body))
		}
	}()

	cert := s.PKI.Client("golden")
	c := must(client.Dial(ctx, client.Options{Servers: []string{s.Addr}, CertPEM: cert.CertPEM, KeyPEM: cert.KeyPEM,
		CAPEM: s.PKI.RootsPEM(), ServerName: "localhost",
		Dialer: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return s.Cluster.DialContext(ctx, network, "proxy:7420")
		}}))

	must(c.Topics().Create(ctx, "new", client.TopicSpec{MaxAge: time.Hour}))
	must(c.Publish(ctx, "new", client.Record{Key: []byte("k"), Body: []byte("small")}))
	must(c.Publish(ctx, "new", client.Record{Body: bytes.Repeat([]byte("compressed "), 1_000)}))
	must(c.Schedule(ctx, "new", client.Record{Body: []byte("later")}, client.Delay(time.Hour)))
	sub := must(c.Subscribe(ctx, client.SubscribeOptions{Topics: []string{"recent.trimmed"}, Partition: new(uint32(0)),
		From: client.Earliest(), StopAtEnd: true}))
	for m, err := range sub.Messages(ctx) {
		must(m, err)
	}

	sub.Close()
	must(c.Groups().Create(ctx, "new", client.GroupSpec{Topics: []string{"sealed.later"}}, client.Earliest()))
	consumer := must(c.OpenConsumer(ctx, "new", client.ConsumeOptions{}))
	check(must(consumer.Next(ctx)).AckSync(ctx))
	consumer.Close()
	must(c.Groups().Get(ctx, "new"))
	check(c.Close(ctx))
	<-ended
}

func withLength(body []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)
}

// recordPlain sends the frames of the Python and TypeScript libraries, which a stock msgpack library encodes.
func recordPlain(s *session) {
	type list = []any
	type keys = map[string]any
	send := func(kind protocol.Kind, id int, fields ...any) []byte {
		return s.send(withLength(must(msgpack.Marshal(append(list{int(kind), id}, fields...)))))
	}
	const linearizable = 1<<53 - 1
	id, record := bytes.Repeat([]byte{7}, 16), must(msgpack.Marshal(list{[]byte("k"), nil, []byte("plain"), nil}))
	later, _ := s.Replica.View().Topic("sealed.later")
	send(protocol.KindHello, 1, list{1}, "waxwing-mq-python", list{"plain"}, "")
	send(protocol.KindTopicCreate, 2, keys{"name": "new", "spec": keys{"partitions": 2}, "if_not_exists": true})
	send(protocol.KindTopicResolve, 3, list{"new"}, true, linearizable)
	send(protocol.KindPublish, 4, id, false, list{list{"new", 0, 0, 0, 0, 0, false, 0, 1, record}})
	send(protocol.KindPlainPublish, 5, "new", 0, id, id, 0, list{list{1, 1, record}})
	send(protocol.KindSubscribe, 6, 1, list{"sealed.dead"}, 1, 0, 1<<20, 100, list{}, linearizable, false, 0)
	send(protocol.KindCredit, 0, 1, 1000, 1)
	send(protocol.KindUnsubscribe, 7, 1, false, list{})
	send(protocol.KindGroupCreate, 8, keys{"name": "new", "spec": keys{"topics": list{"sealed.later"}}, "start": 1})
	send(protocol.KindConsume, 9, 2, "new", id, 10, list{}, 0, linearizable, 1, true)
	if leased := send(protocol.KindDemand, 0, 2, 1, true, list{}); len(leased) == 0 {
		s.t.Fatal("the member gets no record")
	}

	send(protocol.KindSettle, 10, 2, list{list{1, uint64(later.Partitions[0]), 0, 1, 1, false, 0, ""}})
	send(protocol.KindGroupGet, 11, keys{"name": "new", "after": linearizable})
}

// recordHTTPS sends back each kind of token.
func recordHTTPS(s *session) {
	call := func(method, path, body, field string) string {
		answer := s.send(fmt.Appendf(nil, "%s /v1/%s HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"+
			"Content-Length: %d\r\n\r\n%s", method, path, len(body), body))
		if field == "" {
			return ""
		}

		found := regexp.MustCompile(`"` + field + `": ?"([\w-]+)"`).FindSubmatch(answer)
		if found == nil {
			s.t.Fatalf("no %s in\n%s", field, answer)
		}
		return string(found[1])
	}

	call("PUT", "topics/new", `{"partitions":1,"max_age":"7d"}`, "")
	call("POST", "topics/new/records", `{"order":1}`, "")
	call("GET", "topics?limit=1&page="+call("GET", "topics?limit=1", "", "next"), "", "")
	records := "topics/sealed.fields/records?limit=1&from=earliest&cursor="
	call("GET", records+call("GET", records, "", "cursor"), "", "")
	call("PUT", "groups/new", `{"topics":["sealed.later"],"from":"earliest"}`, "")
	lease := call("POST", "groups/new/take?max=1", "", "lease")
	call("POST", "groups/new/settle", `{"leases":[{"lease":"`+lease+`","action":"ack"}]}`, "")
}

func recordKafka(s *session) {
	const name = "sealed.transactions"
	records := recordbatchtest.Encode(kmsg.RecordBatch{ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1}, nil,
		kmsg.Record{Key: []byte("k"), Value: []byte("kafka")})
	for i, request := range []kmsg.Request{
		&kmsg.MetadataRequest{Version: 9, Topics: []kmsg.MetadataRequestTopic{{Topic: new(name)}}},
		&kmsg.FetchRequest{Version: 11, ReplicaID: -1, MaxBytes: 1 << 20, IsolationLevel: 1, SessionEpoch: -1,
			Topics: []kmsg.FetchRequestTopic{{Topic: name, Partitions: []kmsg.FetchRequestTopicPartition{
				{CurrentLeaderEpoch: -1, PartitionMaxBytes: 1 << 20}}}}},
		&kmsg.ProduceRequest{Version: 9, Acks: -1, Topics: []kmsg.ProduceRequestTopic{
			{Topic: name, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}}}}},
		commitOffset("new", name),
		&kmsg.OffsetFetchRequest{Version: 7, Group: "sealed.kafka"},
	} {
		s.send(kafkatest.Frame(request, int32(i)))
	}
}
