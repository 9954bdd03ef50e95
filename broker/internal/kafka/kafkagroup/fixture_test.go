package kafkagroup_test

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/kafka/kafkagroup"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/groupstate"
	"github.com/waxwing-mq/waxwing/protocol/topic"
)

const sessionTimeout, rebalanceTimeout = 10 * time.Second, time.Minute

// replica is the real state machine behind a log that can fail or be slow.
type replica struct {
	*state.Machine
	mu     sync.Mutex
	broken atomic.Bool
	delay  atomic.Int64

	losesResults atomic.Bool            // Commands are applied, but their outcome is unknown.
	lastFailed   atomic.Pointer[[]byte] // the last command that was proposed while the log was broken
	overtake     atomic.Pointer[func()] // runs once, after the next command was proposed and before it is applied
}

func (*replica) LogTimeMs() int64 { return time.Now().UnixMilli() }

func (r *replica) ProposeUnlessRefused(_ context.Context, cmd []byte) (apply.Result, uint64, error) {
	time.Sleep(time.Duration(r.delay.Load()))
	if r.broken.Load() {
		r.lastFailed.Store(&cmd)
		return apply.Result{}, 0, errors.New("no quorum")
	}

	overtake := r.overtake.Swap(nil)
	if overtake != nil {
		(*overtake)()
	}

	result, index, err := r.apply(cmd)
	if r.losesResults.Load() {
		return apply.Result{}, 0, errors.New("timeout")
	}

	return result, index, err
}

func (r *replica) apply(cmd []byte) (apply.Result, uint64, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var e apply.Effects
	err := r.Apply(r.View().Applied()+1, state.AppendCommand(state.AppendEntryHeader(nil, r.LogTimeMs()), cmd), &e)
	return e.Results[0], r.View().Applied(), err
}

// fixture coordinates the group g.
type fixture struct {
	*testing.T
	*kafkagroup.Coordinator
	replica  *replica
	stepDown func()
	denied   sync.Map // The keys are revoked certificates as strings, and forbidden topics as topic.Name.

	postponed  atomic.Int64 // how often an assignment had to wait
	lookups    atomic.Int64 // how often the coordinator has asked whether it may assign the topic t
	rightDelay atomic.Int64 // how long mayRead takes for a topic whose name begins with "slow", in nanoseconds

	logged bytes.Buffer // Read it only after synctest.Wait.
}

func (f *fixture) mayRead(string) func(topic.Name) bool {
	return func(name topic.Name) bool {
		if strings.HasPrefix(string(name), "slow") {
			time.Sleep(time.Duration(f.rightDelay.Load()))
		}

		_, denied := f.denied.Load(name)
		return !denied
	}
}

func (f *fixture) mayAssign(principal string) func(topic.Name) bool {
	return func(name topic.Name) bool {
		if name == "t" {
			f.lookups.Add(1)
		}
		return f.mayRead(principal)(name)
	}
}

func (f *fixture) allowed(principal string, chain []byte, _ topic.Name, topics iter.Seq[topic.Name]) bool {
	for name := range topics {
		if !f.mayRead(principal)(name) {
			return false
		}
	}

	_, revoked := f.denied.Load(string(chain))
	return !revoked
}

func inBubble(t *testing.T, test func(f *fixture)) { withMemory(t, 0, test) }

func withMemory(t *testing.T, memberBytes int, test func(f *fixture)) {
	withLimits(t, apply.Limits{}, memberBytes, test)
}

func withLimits(t *testing.T, limits apply.Limits, memberBytes int, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t, replica: &replica{Machine: state.New(limits)}}
		f.Coordinator = kafkagroup.New(f.replica, f.allowed, f.mayAssign, memberBytes, func() { f.postponed.Add(1) },
			slog.New(slog.NewTextHandler(&f.logged, nil)))
		f.lead()
		test(f)
	})
}

func (f *fixture) lead() {
	ctx, cancel := context.WithCancel(f.Context())
	go f.Lead(ctx)
	synctest.Wait()
	f.stepDown = func() { cancel(); synctest.Wait() }
}

func (f *fixture) want(err, want error) {
	f.Helper()
	if !errors.Is(err, want) {
		f.Fatalf("got %v, want %v", err, want)
	}
}

func (f *fixture) wantGroup(phase kafkagroup.Phase, generation, members int) {
	f.Helper()
	synctest.Wait()
	if d, err := f.Describe("g"); d.Phase != phase || d.Generation != generation || len(d.Members) != members {
		f.Fatalf("%s at generation %d with %d members, %v", d.Phase, d.Generation, len(d.Members), err)
	}
}

// pass lets time pass, in which some consumers send heartbeats.
func (f *fixture) pass(d time.Duration, alive ...*consumer) {
	for range d / time.Second {
		for _, c := range alive {
			c.heartbeat()
		}
		time.Sleep(time.Second)
	}
	synctest.Wait()
}

// stable returns the leader and the other member of generation 2.
func (f *fixture) stable(instanceA, instanceB string) (a, b *consumer) {
	f.Helper()
	a, b = f.consumer(instanceA, "range"), f.consumer(instanceB, "range")
	f.want(a.join(), nil)
	f.want(b.join(), errWaiting)
	f.want(errors.Join(a.join(), b.poll()), nil)
	f.want(b.sync(), errWaiting)
	f.want(errors.Join(a.sync(), b.poll()), nil)
	f.wantGroup(kafkagroup.Stable, 2, 2)
	return a, b
}

// consumer is a client. As the leader it assigns to each member that member's id.
type consumer struct {
	kafkagroup.Join
	f          *fixture
	last       kafkagroup.Membership
	answers    chan func() error
	disconnect func()
}

var errWaiting = errors.New("no answer yet")

func (f *fixture) consumer(instance string, protocols ...string) *consumer {
	c := &consumer{f: f, Join: kafkagroup.Join{ProtocolType: "consumer", SameInput: bytes.Equal, Created: func() {}}}
	c.Principal, c.InstanceID = "p", instance
	c.SessionTimeoutMs = uint32(sessionTimeout.Milliseconds())
	c.RebalanceTimeoutMs = uint32(rebalanceTimeout.Milliseconds())
	for _, name := range protocols {
		c.Protocols = append(c.Protocols, groupstate.KafkaProtocol{Name: name})
	}
	return c
}

func (c *consumer) ref() kafkagroup.MemberRef {
	return kafkagroup.MemberRef{Principal: c.Principal, ID: c.ID, InstanceID: c.InstanceID, Generation: c.last.Generation}
}

func (c *consumer) send(request func(context.Context) (kafkagroup.Membership, error)) error {
	ctx, cancel := context.WithCancel(c.f.Context())
	answers := make(chan func() error, 1)
	c.answers, c.disconnect = answers, cancel
	go func() {
		m, err := request(ctx)
		answers <- func() error {
			if m.MemberID != "" {
				c.last, c.ID = m, m.MemberID
			}
			return err
		}
	}()

	return c.poll()
}

// poll takes the answer to the last join or sync.
func (c *consumer) poll() error {
	synctest.Wait()
	if len(c.answers) == 0 {
		return errWaiting
	}
	return (<-c.answers)()
}

func (c *consumer) join() error {
	return c.send(func(ctx context.Context) (kafkagroup.Membership, error) { return c.f.Join(ctx, "g", c.Join) })
}

func (c *consumer) sync() error {
	s := kafkagroup.Sync{MemberRef: c.ref(), Assignments: map[string][]byte{}}
	for _, m := range c.last.Members {
		s.Assignments[m.ID] = []byte(m.ID)
	}
	return c.send(func(ctx context.Context) (kafkagroup.Membership, error) { return c.f.Sync(ctx, "g", s) })
}

func (c *consumer) heartbeat() error { return c.f.Heartbeat("g", c.ref()) }
func (c *consumer) leave() error     { _, err := c.f.Leave("g", c.ref()); return err }

func (c *consumer) commit() error {
	generation, err := c.f.CommitGeneration("g", c.ref(), false)
	if err != nil {
		return err
	}
	r, _, err := c.f.replica.ProposeUnlessRefused(c.f.Context(), state.Encode(
		&groupstate.CommitOffsets{Group: "g", Generation: generation, Member: c.ID, By: c.Principal}))
	if !r.Status.Done() {
		return errors.New(r.Text)
	}
	return err
}
