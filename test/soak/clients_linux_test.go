package soak

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/test/harness/history"
)

// requestTimeout is how long HTTPS and Kafka clients wait for a node before they try again.
const requestTimeout = 10 * time.Second

// tlsConfig returns a configuration that always has the newest certificate of an identity.
func (s *site) tlsConfig(name string) *tls.Config {
	f := s.FilesOf(name)
	roots, err := identity.ReadCertificates(f.CA)
	s.must(err)
	return &tls.Config{RootCAs: identity.CertPool(roots...),
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return identity.LoadPair(f.Cert, f.Key)
		}}
}

// httpsClient calls the API of any node. Unlike those of webtest, its calls may fail.
type httpsClient struct {
	site *site
	http http.Client
}

func newHTTPSClient(s *site, name string) *httpsClient {
	transport := &http.Transport{TLSClientConfig: s.tlsConfig(name), MaxIdleConnsPerHost: 8}
	s.t.Cleanup(transport.CloseIdleConnections)
	return &httpsClient{s, http.Client{Transport: transport, Timeout: requestTimeout}}
}

// do returns the body of an answer with the status 200 or 422. call is a method and a path; headers are names and
// values.
func (h *httpsClient) do(ctx context.Context, id, call, body string, headers ...string) ([]byte, error) {
	method, path, _ := strings.Cut(call, " ")
	r, err := http.NewRequestWithContext(ctx, method, "https://"+h.site.Address(id).HTTPS+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}

	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}

	answer, err := h.http.Do(r)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()

	text, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK && answer.StatusCode != http.StatusUnprocessableEntity {
		err = fmt.Errorf("%s at %s: %s", call, id, text)
	}
	return text, err
}

// decode returns the values of an answer in JSON or NDJSON.
func decode[T any](text []byte, err error) (values []T, _ error) {
	for d := json.NewDecoder(bytes.NewReader(text)); err == nil && d.More(); {
		var v T
		err = d.Decode(&v)
		values = append(values, v)
	}
	return values, err
}

// line is a record, an event or the result of a publish, in an answer over HTTPS.
type line struct {
	Topic, Body, Publisher string
	Partition              uint32
	Offset                 int64
	Event, Cursor, Lease   string
	Error                  json.RawMessage
}

func (l *line) partition() string { return partitionName(l.Topic, l.Partition) }

func (l *line) record() history.Record {
	return history.Record{Offset: l.Offset, Value: l.Body, Publisher: l.Publisher}
}

// read reads all topics that readers follow from a node. The last line has the cursor for the next read.
func (h *httpsClient) read(ctx context.Context, id, cursor string) ([]line, error) {
	lines, err := decode[line](h.do(ctx, id, "GET /v1/topics/log.%3E/records?cursor="+cursor, ""))
	if err == nil && (len(lines) == 0 || lines[len(lines)-1].Event != "end") {
		err = errors.New("the answer has no end")
	}
	return lines, err
}

// kafkaOptions returns the options of a Kafka client that soon turns away from a node that does not answer.
func (s *site) kafkaOptions(ids []string, more ...kgo.Opt) []kgo.Opt {
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: requestTimeout}, Config: s.tlsConfig("kafka")}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dialer.DialContext(ctx, network, address)
		if err != nil { // franz-go gives up after other errors of a handshake, such as an expired certificate
			err = &net.OpError{Op: "dial", Net: network, Err: errors.Join(err, os.ErrDeadlineExceeded)}
		}
		return conn, err
	}

	return append(more, kafkaSeeds(ids), kgo.Dialer(dial), kgo.RequestTimeoutOverhead(requestTimeout),
		kgo.MetadataMinAge(300*time.Millisecond), kgo.MetadataMaxAge(3*time.Second), kgo.FetchMaxWait(time.Second),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
}

func (s *site) dialKafka(ids []string, more ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(s.kafkaOptions(ids, more...)...)
	s.must(err)
	return c
}

// dialDefaultKafka returns a client with only its addresses, its certificate and the given options.
func (l *load) dialDefaultKafka(more ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append(more, kafkaSeeds(l.members), kgo.DialTLSConfig(l.tlsConfig("kafka")))...)
	l.must(err)
	return c
}

func kafkaSeeds(ids []string) kgo.Opt {
	var seeds []string
	for _, id := range ids {
		seeds = append(seeds, addressOf(id).Kafka)
	}
	return kgo.SeedBrokers(seeds...)
}
