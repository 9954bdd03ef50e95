package e2e

import (
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/protocol/batch"
	"github.com/waxwing-mq/waxwing/test/harness/history"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// Figures of the overload.
const (
	overloadTopic   = "overload"
	overloadBody    = 16 << 10
	overloadInsists = 30
	// for a broker: the memory of an idle one with its caches; nothing may grow with the load
	overloadMemory = 512 << 20
	overloadPhase  = time.Minute
)

// overloadInFlight is the limit of bytes in flight for one identity at a node. One connection fills it.
func overloadInFlight() int { return suite.Pick(0, 1<<20, 3<<20) }

// TestOverloadedPublishersTakeTurns: on each of three nodes, publishers constantly send three times what their identity
// may have in flight. They take turns. Then two nodes are paused, and waiting publishes are refused as overloaded and
// never appear. Acknowledged records exist once and in order, and the brokers' memory stays within its limit. In the
// nightly suite, over ten minutes, throughput stays at 80 % of that without overload or more.
//
// Catalogue: O-04.
func TestOverloadedPublishersTakeTurns(t *testing.T) {
	suite.Need(t, suite.Full, "O-04")
	t.Parallel()
	s := newThreeNodes(t)
	for _, name := range threeNames {
		s.Spawn(name, fmt.Sprint("WAXWING_LIMITS_IN_FLIGHT_BYTES=", overloadInFlight()),
			fmt.Sprint("WAXWING_LIMITS_WINDOW_BYTES=", overloadInFlight()))
	}

	s.Await(threeNames...)
	c := s.dial("load")
	var spent [2]time.Duration
	var acked [2]int64
	for round := range suite.Pick(0, 1, 5) {
		for i, connections := range []int{1, 3} {
			o := newOverload(s, c, fmt.Sprintf("%s.%d.%d", overloadTopic, round, i), overloadPhase)
			start := time.Now()
			o.run(connections)
			spent[i] += time.Since(start)
			acked[i] += o.acked.Load()
			o.verify(c)
		}
	}

	o := newOverload(s, c, overloadTopic+".still", overloadPhase/3)
	still := threeNames[1:]
	for _, name := range still {
		s.pause(name)
	}

	var wake sync.WaitGroup
	wake.Go(func() {
		<-o.overloaded
		for _, name := range still {
			if err := s.Process(name).Signal(syscall.SIGCONT); err != nil {
				t.Error(err)
			}
		}
	})

	o.run(3)
	wake.Wait()
	if o.refused.Load() == 0 {
		t.Error("nothing was refused while nothing moved")
	}

	o.verify(c)
	if suite.Current() >= suite.Nightly {
		ratio := float64(acked[1]) / spent[1].Seconds() / (float64(acked[0]) / spent[0].Seconds())
		t.Logf("under overload %.2f of what is published without", ratio)
		if ratio < 0.8 {
			t.Errorf("under overload only %.2f of what is published without", ratio)
		}
	}
}

// overload is a run of many connections.
type overload struct {
	s        *threeNodes
	topic    string
	goal     int64     // number of acknowledgements after which it ends
	until    time.Time // time at which it ends; zero = never
	recorder *history.Recorder

	acked, refused, unknown, peak atomic.Int64

	overloaded chan struct{} // closed at the first refusal, or when a connection ends
	once       sync.Once
}

// newOverload creates the topic.
func newOverload(s *threeNodes, c *client.Client, topic string, last time.Duration) *overload {
	s.t.Helper()
	if _, err := c.Topics().Create(s.t.Context(), topic, client.TopicSpec{}); err != nil {
		s.t.Fatal(err)
	}
	o := &overload{s: s, topic: topic, goal: int64(suite.Pick(0, 700, 1<<40)), recorder: history.NewRecorder(),
		overloaded: make(chan struct{})}
	if suite.Current() >= suite.Nightly {
		o.until = time.Now().Add(last)
	}
	return o
}

func (o *overload) over() bool {
	return o.acked.Load() >= o.goal || !o.until.IsZero() && time.Now().After(o.until)
}

// run publishes over several connections to each node until the end, waits for all answers, and watches the brokers'
// memory.
func (o *overload) run(connections int) {
	o.s.t.Helper()
	conf := o.s.keepsSession("load")
	conf.ServerName = ""
	var work sync.WaitGroup
	for i, node := range threeNames {
		for n := range connections {
			work.Go(func() {
				defer o.once.Do(func() { close(o.overloaded) })
				if err := o.connection(fmt.Sprint(node, "-", n), o.s.client(i), conf.Clone()); err != nil {
					o.s.t.Errorf("connection %d to %s: %v", n, node, err)
				}
			})
		}
	}

	work.Wait()
	o.s.t.Logf("%d connections to each node: %d acknowledged, %d overloaded, %d unknown at first, %d MiB of "+
		"memory at most", connections, o.acked.Load(), o.refused.Load(), o.unknown.Load(), o.peak.Load()>>20)
	most := int64(overloadMemory)
	if suite.RaceDetector() {
		most *= 4 // the race detector's own data is memory of the broker, too
	}
	if o.peak.Load() > most {
		o.s.t.Errorf("a broker has %d bytes of memory, at most %d are expected", o.peak.Load(), most)
	}
}

// connection keeps one publish of each producer in flight. It reconnects when its node closes it for lack of a leader.
func (o *overload) connection(name, address string, conf *tls.Config) error {
	producers := make([]overloadProducer, overloadInFlight()/(overloadBody+1<<10))
	for i := range producers {
		rand.Read(producers[i].producer[:])
		producers[i].name = fmt.Sprint(name, "-", i)
		producers[i].begin(o)
	}

	for {
		if err := o.carry(producers, address, conf); !errors.Is(err, errNoQuorum) {
			return err
		}
		for i := range producers {
			producers[i].unsure = true
		}
	}
}

// errNoQuorum is the answer of a node without contact to a leader.
var errNoQuorum = errors.New("no quorum")

// carry sends the current record of each producer, and the following ones, over one connection.
func (o *overload) carry(producers []overloadProducer, address string, conf *tls.Config) error {
	conn, err := tls.Dial("tcp", address, conf)
	if err != nil {
		return err
	}
	defer conn.Close()

	frames := protocol.NewFrameReader(conn, 1<<20)
	if _, err := conn.Write(protocol.AppendFrame(nil, &protocol.Hello{Versions: []uint64{protocol.Version}},
		0)); err != nil {
		return err
	}

	if _, m, err := nextFrame(frames); err != nil || m.Kind() != protocol.KindWelcome {
		if refused, ok := m.(*protocol.Refused); ok && refused.Code == protocol.CodeNoQuorum {
			return errNoQuorum
		}
		return fmt.Errorf("HELLO was answered with %#v, %w", m, err)
	}

	waiting := 0
	for i := range producers {
		if producers[i].message == nil {
			continue
		}
		if _, err := conn.Write(protocol.AppendFrame(nil, producers[i].message, uint64(i))); err != nil {
			return err
		}
		waiting++
	}

	for answers := 0; waiting > 0; answers++ {
		id, m, err := nextFrame(frames)
		if err != nil {
			return err
		}
		if id >= uint64(len(producers)) || m.Kind() == protocol.KindEvent {
			continue
		}
		if err := producers[id].answered(o, m); err != nil {
			return err
		}

		if producers[id].message == nil {
			waiting--
			continue
		}
		if _, err := conn.Write(protocol.AppendFrame(nil, producers[id].message, id)); err != nil {
			return err
		}
		if answers%256 == 0 {
			o.measureMemory()
		}
	}

	return nil
}

func nextFrame(frames *protocol.FrameReader) (uint64, protocol.Message, error) {
	for {
		body, err := frames.Next()
		if err != nil {
			return 0, nil, err
		}
		id, m, err := protocol.Decode(body)
		if err != nil || m.Kind() != protocol.KindPing { // a busy broker shows that it is alive
			return id, m, err
		}
	}
}

// overloadProducer is a producer with one record in flight.
type overloadProducer struct {
	name     string
	producer [16]byte
	sequence uint64
	tries    uint64            // records started
	resends  int               // how often the current record was refused and sent again
	unsure   bool              // the record may already be stored, so a refusal does not end it
	message  *protocol.Publish // nil = the producer has ended
	end      func(history.Outcome, int64, error)
}

// begin prepares the next record.
func (p *overloadProducer) begin(o *overload) {
	p.tries++
	p.resends = 0
	p.unsure = false
	value := fmt.Sprint(p.name, " ", p.tries)
	body := make([]byte, overloadBody)
	binary.BigEndian.PutUint16(body, uint16(len(value)))
	copy(body[2:], value)
	records := batch.AppendRecord(nil, &batch.Record{Body: body})
	p.end = o.recorder.Append(p.name, o.topic, value)
	p.message = &protocol.Publish{Producer: p.producer, Batches: []protocol.PublishBatch{{Topic: o.topic,
		Sequence: p.sequence, Count: 1, Records: records}}}
}

// overloadValue returns the number that begin put into a body.
func overloadValue(body []byte) string {
	if n := binary.BigEndian.Uint16(body); int(n)+2 <= len(body) {
		return string(body[2 : 2+n])
	}
	return "damaged"
}

// answered handles an answer and chooses what to send next: the same record if its outcome is unknown or it was refused
// as overloaded or for lack of a leader; after many refusals, the next record with the same sequence number.
func (p *overloadProducer) answered(o *overload, m protocol.Message) error {
	switch m := m.(type) {
	case *protocol.Published:
		p.end(history.OK, m.Batches[0].Offset, nil)
		p.sequence++
		o.acked.Add(1)
	case *protocol.Error:
		switch {
		case m.Code == protocol.CodeNoQuorum:
			return errNoQuorum
		case m.Outcome == protocol.OutcomeUnknown:
			o.unknown.Add(1)
			p.unsure = true
			return nil
		case m.Outcome != protocol.OutcomeRejected || m.Code != protocol.CodeOverloaded &&
			m.Code != protocol.CodeNotLeader:
			return fmt.Errorf("refused with %v, outcome %d: %s", m.Code, m.Outcome, m.Text)
		case m.Code == protocol.CodeOverloaded:
			o.refused.Add(1)
			o.once.Do(func() { close(o.overloaded) })
		}

		if p.unsure || p.resends < overloadInsists && !o.over() {
			p.resends++
			return nil
		}
		p.end(history.Rejected, 0, errors.New(m.Text))
	default:
		return fmt.Errorf("answered with %v", m.Kind())
	}

	p.message = nil
	if !o.over() {
		p.begin(o)
	}
	return nil
}

// measureMemory records the brokers' highest memory use.
func (o *overload) measureMemory() {
	for _, p := range o.s.Processes() {
		bytes := anonymousMemory(p.PID())
		for old := o.peak.Load(); bytes > old && !o.peak.CompareAndSwap(old, bytes); old = o.peak.Load() {
		}
	}
}

// anonymousMemory returns the anonymous memory of a process in bytes; 0 = it has ended.
func anonymousMemory(pid int) int64 {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, ok := strings.Cut(string(text), "RssAnon:")
	if err != nil || !ok {
		return 0
	}
	kib, _ := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
	return kib << 10
}

// verify reads the topic back, compares it with the answers, and deletes it.
func (o *overload) verify(c *client.Client) {
	o.s.t.Helper()
	if o.s.t.Failed() {
		o.s.t.FailNow() // A reader would wait for ever for brokers that have ended.
	}

	sub, err := c.Subscribe(o.s.t.Context(), client.SubscribeOptions{Topics: []string{o.topic}, From: client.Earliest(),
		StopAtEnd: true})
	if err != nil {
		o.s.t.Fatal(err)
	}
	defer sub.Close()

	var log []history.Record
	for m, err := range sub.Messages(o.s.t.Context()) {
		if err != nil {
			o.s.t.Fatal(err)
		}
		log = append(log, history.Record{Offset: m.Offset, Value: overloadValue(m.Body), Publisher: m.Publisher})
	}

	if int64(len(log)) != o.acked.Load() {
		o.s.t.Errorf("%d records are there, %d were acknowledged", len(log), o.acked.Load())
	}

	for i, f := range history.CheckLog(o.topic, log, o.recorder.Ops(),
		func(string) string { return identity.ClientID(siteTrustDomain, "load") }) {
		o.s.t.Error(f)
		if i == 10 {
			break
		}
	}

	if err := c.Topics().Delete(o.s.t.Context(), o.topic); err != nil {
		o.s.t.Fatal(err)
	}
}
