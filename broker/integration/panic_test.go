package integration

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"
	"github.com/twmb/franz-go/pkg/kmsg"

	kafkaapi "github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/guard"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
	"github.com/waxwing-mq/waxwing/test/harness/zstdtest"
)

// These tests use no synctest bubble, because the decoder that replaces one after a panic outlives the test.

const packedPath = "/v1/topics/packed/records"

// portClients has a connection to each port of a node with the topic "packed".
type portClients struct {
	node   *brokertest.Node
	native *brokertest.Raw
	kafka  *kafkatest.Client
	web    *webtest.Client
}

func startForDecoders(t testing.TB, logger *slog.Logger) *portClients {
	p := dialPorts(t, brokertest.Start(t, brokertest.Options{AllPorts: true, Logger: logger}))
	p.web.Do("PUT", "/v1/topics/packed", `{"max_records":1000}`).Want(200)
	return p
}

func dialPorts(t testing.TB, n *brokertest.Node) *portClients {
	return &portClients{n, n.Dial(t, "admin"), kafkatest.Dial(t, n, "admin"), webtest.DialHTTP1(t, n, "admin")}
}

// The outcomes of a request. Any other outcome is a text that describes it.
const wasAccepted, wasRefused, wasDisconnected = "accepted", "refused as invalid", "disconnected"

func (p *portClients) request(m protocol.Message) string {
	answer, err := p.native.TryRequest(m)
	switch code := brokertest.Code(answer); {
	case err != nil, code == protocol.CodeMalformed:
		return wasDisconnected
	case code == 0:
		return wasAccepted
	case code == protocol.CodeInvalid, code == protocol.CodeTooLarge, code == protocol.CodePolicyInvalid:
		return wasRefused
	}
	return fmt.Sprintf("%+v", answer)
}

func (p *portClients) publish(blob []byte) string {
	return p.request(&protocol.PlainPublish{Topic: "packed", Batches: []protocol.PlainBatch{{Count: 1, Records: blob}}})
}

func (p *portClients) produce(codec int16, packed []byte) string {
	q := kafkaProduce("packed")
	q.Topics[0].Partitions[0].Records = recordbatchtest.Encode(kmsg.RecordBatch{ProducerID: -1, Attributes: codec},
		func([]byte) []byte { return packed }, kmsg.Record{})

	p.kafka.Send(q)
	answer, err := p.kafka.Receive(q)
	if err != nil {
		return wasDisconnected
	}

	switch answer.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode {
	case 0:
		return wasAccepted
	case kafkaapi.InvalidRecord, kafkaapi.MessageTooLarge, kafkaapi.InvalidTimestamp:
		return wasRefused
	}
	return fmt.Sprintf("%+v", answer)
}

func (p *portClients) post(path, header, value string, body []byte) string {
	q, _ := http.NewRequest("POST", p.web.URL+path, bytes.NewReader(body))
	q.Header.Set(header, value)
	answer, err := p.web.Transport.RoundTrip(q)
	if err != nil {
		return wasDisconnected
	}
	defer answer.Body.Close()

	text, _ := io.ReadAll(answer.Body)
	switch {
	case bytes.Contains(text, []byte(`"invalid"`)), answer.StatusCode == http.StatusRequestEntityTooLarge:
		return wasRefused
	case answer.StatusCode < http.StatusMultipleChoices:
		return wasAccepted
	}
	return string(text)
}

// decompressor is one way in which compressed bytes reach a node.
type decompressor struct {
	name    string
	decoder guard.Decoder
	valid   []byte
	send    func(p *portClients, packed []byte) string
}

func packWith[W io.WriteCloser](open func(io.Writer) W, plain []byte) []byte {
	var packed bytes.Buffer
	w := open(&packed)
	w.Write(plain)
	w.Close()
	return packed.Bytes()
}

func decompressors() []decompressor {
	var body []byte
	for i := range 300 { // This has both literals and matches.
		body = fmt.Appendf(body, "order %d,", i*i)
	}
	record := kmsg.Record{Value: body}
	record.Length = int32(len(record.AppendTo(nil)) - 1)
	plain, blob := record.AppendTo(nil), recordOf(string(body))

	encoder, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false))
	gzipped := packWith(gzip.NewWriter, plain)
	zstdFrame := encoder.EncodeAll(plain, nil)
	block := snappy.Encode(nil, plain)
	xerial := binary.BigEndian.AppendUint32([]byte("\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01"), uint32(len(block)))

	native := func(p *portClients, packed []byte) string {
		header := binary.BigEndian.AppendUint32([]byte{0xc1, 1}, uint32(len(blob)))
		return p.publish(slices.Concat(header, packed))
	}
	kafka := func(codec int16) func(*portClients, []byte) string {
		return func(p *portClients, packed []byte) string { return p.produce(codec, packed) }
	}
	https := func(encoding string) func(*portClients, []byte) string {
		return func(p *portClients, packed []byte) string {
			return p.post(packedPath, "Content-Encoding", encoding, packed)
		}
	}

	return []decompressor{
		{"native zstd", guard.Zstd, encoder.EncodeAll(blob, nil), native},
		{"Kafka gzip", guard.KafkaBatch, gzipped, kafka(1)},
		{"Kafka snappy", guard.KafkaBatch, block, kafka(2)},
		{"Kafka snappy-java", guard.KafkaBatch, append(xerial, block...), kafka(2)},
		{"Kafka lz4", guard.KafkaBatch, packWith(lz4.NewWriter, plain), kafka(3)},
		{"Kafka zstd", guard.Zstd, zstdFrame, kafka(4)},
		{"HTTPS gzip", guard.HTTPBody, gzipped, https("gzip")},
		{"HTTPS zstd", guard.HTTPBody, zstdFrame, https("zstd")},
	}
}

// The frame is that of GO-2026-6865. If it made a decoder panic, package guard would end the test.
func TestMalformedZstdFrameIsRefused(t *testing.T) {
	suite.Need(t, suite.Check)
	p := startForDecoders(t, nil)

	for _, d := range decompressors() {
		if got := d.send(p, zstdtest.CountOverflow()); got != wasRefused {
			t.Errorf("%s: the frame was %s, want it refused", d.name, got)
		}
	}
}

// FuzzDecompressors sends any bytes to each decompressor through its port. They must not affect the next request.
func FuzzDecompressors(f *testing.F) {
	suite.Need(f, suite.Check)
	all := decompressors()
	for i, d := range all {
		f.Add(uint8(i), d.valid)
		f.Add(uint8(i), d.valid[:len(d.valid)/2])
		if strings.HasSuffix(d.name, "zstd") {
			f.Add(uint8(i), zstdtest.CountOverflow())
		}
	}
	p := startForDecoders(f, nil)

	f.Fuzz(func(t *testing.T, which uint8, packed []byte) {
		d := all[int(which)%len(all)]
		packed = packed[:min(len(packed), 128<<10)] // net/http hangs up if much of a body stays unread.

		if got := d.send(p, packed); got != wasAccepted && got != wasRefused {
			t.Fatalf("%s: the request was %s, want it accepted or refused", d.name, got)
		}
		if got := d.send(p, d.valid); got != wasAccepted {
			t.Fatalf("%s: the next, valid request was %s", d.name, got)
		}
	})
}

func TestPanicOfADecoderFailsOnlyItsRequest(t *testing.T) {
	suite.Need(t, suite.Check)
	type testCase struct {
		name    string
		decoder guard.Decoder
		want    string
		send    func(*portClients) string
	}
	publish := func(p *portClients) string { return p.publish(recordOf("x")) }
	post := func(path, media, body string) func(*portClients) string {
		return func(p *portClients) string { return p.post(path, "Content-Type", media, []byte(body)) }
	}
	all := decompressors()
	cases := []testCase{
		{"frame header", guard.FrameHeader, wasDisconnected, publish},
		{"frame", guard.Frame, wasRefused, publish},
		{"records", guard.Records, wasRefused, publish},
		{"Kafka request", guard.KafkaRequest, wasDisconnected,
			func(p *portClients) string { return p.produce(1, all[1].valid) }},
		{"handler", guard.HTTP, wasDisconnected, post(packedPath, "text/plain", "x")},
		{"JSON", guard.JSON, wasRefused, post("/v1/revocations", "application/json",
			`{"identity":"spiffe://test.example/client/gone"}`)},
		{"NDJSON", guard.JSON, wasRefused, post(packedPath, "application/x-ndjson", `{"body":"x"}`)},
		{"CloudEvent", guard.JSON, wasRefused,
			post(packedPath, "application/cloudevents+json", `{"specversion":"1.0","id":"1","source":"s","type":"t"}`)},
		{"policy", guard.Policy, wasRefused, func(p *portClients) string {
			return p.request(&protocol.PolicyApply{Expect: 1, Document: []byte(brokertest.Policy)})
		}},
		{"handshake", guard.TLS, wasDisconnected, func(p *portClients) string {
			_, err := p.node.TryConnect(t, p.node.PKI.ClientConfig(p.node.PKI.Client("admin"), identity.ALPNClient))
			if err != nil {
				return wasDisconnected
			}
			return wasAccepted
		}},
	}
	for _, d := range all {
		cases = append(cases, testCase{d.name, d.decoder, wasRefused,
			func(p *portClients) string { return d.send(p, d.valid) }})
	}

	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	noError(t, err)
	t.Cleanup(func() { log.Close() })
	n := startForDecoders(t, slog.New(slog.NewTextHandler(log, nil))).node

	panics := map[guard.Decoder]int{}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			p := dialPorts(t, n)
			stop := guard.Inject(c.decoder)
			got := c.send(p)
			stop()
			panics[c.decoder]++
			if got != c.want {
				t.Errorf("the request was %s, want it %s", got, c.want)
			}

			if c.want == wasDisconnected {
				p = dialPorts(t, n)
			}
			if got := c.send(p); got != wasAccepted {
				t.Errorf("the next request was %s", got)
			}

			metric := fmt.Sprintf("waxwing_decoder_panics_total{decoder=%q} %d\n", c.decoder, panics[c.decoder])
			p.web.Do("GET", "/metrics", "").Want(200, metric)
			lines, _ := os.ReadFile(log.Name())
			if !regexp.MustCompile(`level=ERROR.* decoder=` + string(c.decoder) + ` .*stack="goroutine`).Match(lines) {
				t.Errorf("the log has no error with a stack:\n%s", lines)
			}
		})
	}
}

func TestStoredBatchThatPanicsIsCorrupt(t *testing.T) {
	for _, decoder := range []guard.Decoder{guard.Zstd, guard.StoredRecords} {
		t.Run(string(decoder), func(t *testing.T) {
			p := startForDecoders(t, nil)
			if got := p.publish(compressedBlob(1, 1000)); got != wasAccepted {
				t.Fatalf("the publish was %s", got)
			}
			stop := guard.Inject(decoder)
			defer stop()

			wantCorruptInGoClient(t, p.node.Cluster.Native("admin"))
			p.web.Do("GET", packedPath, "").Want(http.StatusInternalServerError, `"corrupt"`)

			fetch := kmsg.NewPtrFetchRequest()
			fetch.Version = 12
			fetch.Topics = []kmsg.FetchRequestTopic{{Topic: "packed",
				Partitions: []kmsg.FetchRequestTopicPartition{{CurrentLeaderEpoch: -1, PartitionMaxBytes: 1 << 20}}}}
			fetched := kafkatest.Do[*kmsg.FetchResponse](p.kafka, fetch).Topics[0].Partitions[0]
			if fetched.ErrorCode != kafkaapi.KafkaStorageError {
				t.Errorf("Kafka: got code %d, want KAFKA_STORAGE_ERROR", fetched.ErrorCode)
			}

			stop()
			p.web.Do("GET", packedPath, "").Want(200, `"offset":0`)
		})
	}
}

// wantCorruptInGoClient reads with a subscription, which unpacks in the client, and with each kind of group.
func wantCorruptInGoClient(t *testing.T, c *client.Client) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	subscription, err := c.Subscribe(ctx, client.SubscribeOptions{Topics: []string{"packed"}, From: client.Earliest()})
	noError(t, err)
	defer subscription.Close()
	_, err = subscription.Next(ctx)
	if !errors.Is(err, client.ErrCorrupt) {
		t.Errorf("subscription: got %v, want ErrCorrupt", err)
	}

	for name, spec := range map[string]client.GroupSpec{
		"plain":    {},
		"ordered":  {Order: protocol.OrderKey},
		"filtered": {Filters: []protocol.HeaderFilter{{Name: "kind", Value: []byte("x")}}},
	} {
		spec.Topics = []string{"packed"}
		_, err := c.Groups().Create(ctx, name, spec, client.Earliest())
		noError(t, err)

		member, err := c.OpenConsumer(ctx, name, client.ConsumeOptions{})
		if err == nil {
			_, err = member.Next(ctx)
			member.Close()
		}
		if !errors.Is(err, client.ErrCorrupt) {
			t.Fatalf("%s group: got %v, want ErrCorrupt", name, err)
		}
	}
}
