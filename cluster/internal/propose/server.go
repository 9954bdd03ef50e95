package propose

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/waxwing-mq/waxwing/cluster/peer"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Limits for commands that other nodes forward. The queue bounds all links together.
const (
	linkBytesMax    = 4 << 20   // commands of one link without an answer; beyond it the link is not read
	answersBytesMax = 256 << 10 // no frame with answers is much larger
	answerBytes     = 32        // approximate size of an answer without text and result
)

// reportInterval is how often a follower learns that its commands wait for replication that is making progress.
const reportInterval = time.Second

// ForwardServer is the leader's side of forwarding: it proposes what other nodes send and answers in order. Handle is
// the links' handler for ForwardLink.
type ForwardServer struct {
	Propose     func(cmd []byte, done Done)  // cluster.Replica.Propose
	AwaitReady  func(context.Context) bool   // leader.Source.AwaitReady
	CurrentAuth func() (AuthVersion, uint64) // as in Options
	CheckSpace  func() error                 // says why publishes are refused, or returns nil
	MayForward  func(node string, cmd []byte) bool
	Logger      *slog.Logger
	Metrics     *Metrics

	IsReplicating func(within time.Duration) bool // transport.Transport.IsReplicating; may be nil
}

// followerLink is a link from a node that does not lead.
type followerLink struct {
	server *ForwardServer
	link   *peer.Link

	mu       sync.Mutex
	answered *sync.Cond
	batches  []*receivedBatch // Guarded by mu. In order; not yet answered.
	bytes    int              // Guarded by mu. The total size of batches.
}

// receivedBatch collects the replies to a FORWARD.
type receivedBatch struct {
	replies []Reply
	missing int
	bytes   int
}

// Handle serves a link until it ends.
func (s *ForwardServer) Handle(c *peer.Conn) {
	l := &followerLink{server: s}
	l.answered = sync.NewCond(&l.mu)
	l.link = peer.NewLink(c, peer.LinkOptions{FrameBytesMax: protocol.ForwardFrameBytesMax,
		SendBytesMax: protocol.ForwardedFrameBytesMax, QueueBytesMax: answersBytesMax, OnMessage: l.onForward})
	if s.IsReplicating != nil {
		stop := tick.Start(context.Background(), l.reportLoop)
		defer stop()
	}

	if err := l.link.Run(context.Background()); !errors.Is(err, peer.ErrClosed) {
		s.Logger.Info("forwarding link ended", "peer", c.Node(), "error", err)
	}
}

// reportLoop keeps the follower waiting while its commands, or those before them, cross a narrow link to the voters. If
// it gave up, its clients would send the same bytes again.
func (l *followerLink) reportLoop(ctx context.Context) {
	for range tick.Every(ctx, reportInterval) {
		l.mu.Lock()
		owesAnswer := len(l.batches) > 0
		l.mu.Unlock()

		if owesAnswer && l.server.IsReplicating(reportInterval) {
			l.link.ReportProgress()
		}
	}
}

// onForward proposes the commands of a batch, or refuses them.
func (l *followerLink) onForward(id uint64, m protocol.Message) error {
	f, ok := m.(*protocol.Forward)
	if !ok || id != 0 || len(f.Commands) == 0 {
		return fmt.Errorf("it sent %v with request ID %d, not a FORWARD with commands and ID 0", m.Kind(), id)
	}

	s := l.server
	b := l.admit(f.Commands) // while this waits, the link is not read, which slows the follower down
	s.Metrics.received.Add(float64(len(f.Commands)))

	// A refused command gets a reply like any other, because the follower matches answers to commands by their order.
	index, refusal := s.checkBatch(AuthVersion{f.PolicyVer, f.RevocationVer})
	for i, cmd := range f.Commands {
		err := refusal
		if node := l.link.Node(); err == nil && !s.MayForward(node, cmd) {
			err = fmt.Errorf("%w: %s", state.ErrMalformed, NoVote(node))
		}
		if err == nil && state.IsPublish(cmd) {
			err = s.CheckSpace()
		}

		if err != nil {
			s.Metrics.refused.WithLabelValues(codeOf(err).String()).Inc()
			l.reply(b, i, Reply{Index: index, Err: RejectedBy(err)})
			continue
		}
		s.Propose(cmd, func(r apply.Result, index uint64, err error) { l.reply(b, i, Reply{r, index, err}) })
	}

	return nil
}

// NoVote says why a node may not pass on an administrative change.
func NoVote(node string) string {
	return fmt.Sprintf(
		"node %s has no vote, so it cannot forward administrative changes to the leader; connect to a node that votes", node)
}

// admit waits until the link has room for another batch.
func (l *followerLink) admit(commands [][]byte) *receivedBatch {
	b := &receivedBatch{replies: make([]Reply, len(commands)), missing: len(commands)}
	for _, cmd := range commands {
		b.bytes += len(cmd) + commandOverhead
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	for l.bytes >= linkBytesMax {
		l.answered.Wait()
	}

	l.batches = append(l.batches, b)
	l.bytes += b.bytes
	return b
}

// checkBatch returns an error if a whole batch must be refused: this node does not lead, or auth is outdated. In the
// second case, index is the entry that the follower must apply before it authorizes the commands again.
func (s *ForwardServer) checkBatch(auth AuthVersion) (index uint64, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second) // then the other node tries again
	defer cancel()

	if !s.AwaitReady(ctx) {
		return 0, ErrNotLeader
	}
	if now, applied := s.CurrentAuth(); auth.OlderThan(now) {
		return applied, fmt.Errorf("%w: it was checked under policy %d and revocation list %d, in force are %d and %d",
			ErrStaleAuth, auth.Policy, auth.Revocations, now.Policy, now.Revocations)
	}
	return 0, nil
}

// reply notes the reply to a command, and answers complete batches in order. It does not block.
func (l *followerLink) reply(b *receivedBatch, i int, r Reply) {
	l.mu.Lock()
	defer l.mu.Unlock()

	b.replies[i] = r
	b.missing--

	for ; len(l.batches) > 0 && l.batches[0].missing == 0; l.batches = l.batches[1:] {
		l.send(l.batches[0].replies)
		l.bytes -= l.batches[0].bytes
		l.answered.Signal()
	}
}

// send answers a batch with one or more frames.
func (l *followerLink) send(replies []Reply) {
	for len(replies) > 0 {
		var m protocol.Forwarded
		for size := 0; len(replies) > 0 && size < answersBytesMax; replies = replies[1:] {
			a := EncodeAnswer(&replies[0].Result, replies[0].Index, replies[0].Err)
			m.Answers = append(m.Answers, a)
			size += answerBytes + len(a.Text) + len(a.Result)
		}
		l.link.Notify(&m)
	}
}
