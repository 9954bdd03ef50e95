package kafka_test

import (
	"cmp"
	"encoding/binary"
	"runtime"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka"
	"github.com/waxwing-mq/waxwing/broker/internal/kafka/api"
	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestLayoutsMatchKmsg(t *testing.T) {
	for call, version := range versions {
		for n := range 3 {
			q := sample(call.Key, version, n, n)
			if _, exact := kafka.Scan(q, kafkatest.Frame(q, 1)); !exact {
				t.Errorf("%s version %d with %d elements in each array", call.Key.Name(), version, n)
			}
		}
	}
}

// meter measures what a node allocates for a request.
type meter struct {
	log  brokerLog
	node *brokertest.Node
	cert *ca.Issued
}

func newMeter(t testing.TB) *meter {
	m, limits := new(meter), session.DefaultLimits()
	limits.Topics, limits.Partitions = 16, 256 // some answers list them all
	limits.ConnectsPerSecond = 100_000
	limits.HandshakesPerSecond = 100_000
	limits.FailuresPerSecond = 1_000_000
	m.node = brokertest.Start(t, brokertest.Options{AllPorts: true, Limits: limits, Change: m.log.attach})
	m.cert = m.node.PKI.Client("a")
	return m
}

// allocated sends a frame on a new connection. It leaves after the answer or after patience (0 = never), and waits
// until the session has ended. So it hangs if a handler does.
func (m *meter) allocated(t *testing.T, frame []byte, patience time.Duration) int {
	k := kafkatest.DialWith(t, m.node, m.cert)
	createSampleTopic(k)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	k.Conn.Write(frame)
	if patience > 0 {
		k.Conn.SetReadDeadline(time.Now().Add(patience))
	}

	k.Conn.Read(make([]byte, 1))
	k.Conn.Close()
	<-m.log.gone
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}

// check fails if a request allocates more than its size justifies, garbage included. It tries again, because the node
// also allocates in the background.
func (m *meter) check(t *testing.T, frame []byte, most int, patience time.Duration) {
	t.Helper()
	var got int
	for range 4 {
		if got = m.allocated(t, frame, patience); got <= most {
			return
		}
	}
	t.Errorf("%s: %d bytes (%.12x) allocate %d, want at most %d",
		kmsg.NameForKey(int16(binary.BigEndian.Uint16(frame[4:]))), len(frame), frame, got, most)
}

// TestRepeatedNamesCostLittle names a topic with 64 partitions again and again.
func TestRepeatedNamesCostLittle(t *testing.T) {
	suite.Need(t, suite.Full)
	m := newMeter(t)
	for _, call := range kafka.Calls() {
		for _, q := range []kmsg.Request{sample(call.Key, call.Max, 1000, 0), sample(call.Key, call.Max, 1000, 1),
			sample(call.Key, call.Max, 1, 1000)} {
			frame := kafkatest.Frame(q, 1)
			entries, _ := kafka.Scan(q, frame)
			m.check(t, frame, 512<<10+entries*8*api.EntryBytes, 0)
		}
		promise := kafkatest.Frame(sample(call.Key, call.Max, 0, 0), 1) // of bytes that never come
		binary.BigEndian.PutUint32(promise, uint32(cmp.Or(call.BytesMax, 32<<20)))
		m.check(t, promise, 512<<10, 10*time.Millisecond)
	}
}

// FuzzRequests sends requests of every key and version to a node, with all rights.
func FuzzRequests(f *testing.F) {
	suite.Need(f, suite.Check)
	for call, version := range versions {
		f.Add(uint8(call.Key), uint8(version), kafkatest.Frame(sample(call.Key, version, 2, 2), 1)[12:])
	}

	join := kafkatest.JoiningHeartbeat("consumers", "member", "(^ord.*)|[a-z]{1,9}", sampleName)
	f.Add(uint8(join.Key()), uint8(join.Version), kafkatest.Frame(join, 1)[12:])

	m := newMeter(f)
	f.Fuzz(func(t *testing.T, key, version uint8, body []byte) {
		frame := binary.BigEndian.AppendUint32(nil, uint32(8+len(body)))
		frame = append(append(frame, 0, key, 0, version, 0, 0, 0, 1), body...)
		m.check(t, frame, 2<<20+2048*len(frame), 50*time.Millisecond)
	})
}
