package kafka_test

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
)

// sampleName is in every string of a sample: topic, group, member and protocol.
const sampleName = "orders"

func sample(key kmsg.Key, version int16, outer, inner int) kmsg.Request {
	return kafkatest.Sample(key, version, sampleName, outer, inner)
}

// versions yields every call of the table with each of its versions.
func versions(yield func(api.Call, int16) bool) {
	for _, call := range kafka.Calls() {
		for v := call.Min; v <= call.Max; v++ {
			if !yield(call, v) {
				return
			}
		}
	}
}

// asText returns an answer as JSON.
func asText(a kmsg.Response) string {
	text, _ := json.Marshal(a)
	return string(text)
}

func createSampleTopic(k *kafkatest.Client) {
	kafkatest.Do[kmsg.Response](k, &kmsg.CreateTopicsRequest{
		Topics: []kmsg.CreateTopicsRequestTopic{{Topic: sampleName, NumPartitions: 64, ReplicationFactor: 1}}})
}

// brokerLog keeps the warnings of a node, and signals the end of each session.
type brokerLog struct {
	mu    sync.Mutex
	lines []string
	gone  chan struct{}
}

func (l *brokerLog) attach(o *node.Options) {
	l.gone = make(chan struct{}, 1)
	o.Logger = slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

func (l *brokerLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if bytes.Contains(line, []byte("client gone")) {
		tick.Wake(l.gone)
	} else if bytes.Contains(line, []byte("level=WARN")) {
		l.lines = append(l.lines, string(line))
	}
	return len(line), nil
}

// want checks the warnings since the last call, in a bubble.
func (l *brokerLog) want(t *testing.T, pattern string) {
	t.Helper()
	time.Sleep(2 * time.Second) // the log has a rate limit
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.ContainsFunc(l.lines, regexp.MustCompile(pattern).MatchString) {
		t.Errorf("no warning matches %q: %q", pattern, l.lines)
	}
	l.lines = nil
}
