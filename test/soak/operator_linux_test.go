package soak

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// operations are what an operator does meanwhile, one at a time. Most are repeated until they succeed. Every run
// begins with the first one.
var operations = []action{
	{"remove and restore a topic", restoreTopic},
	{"transfer leadership", transfer},
	{"change the encryption key", changeKey},
	{"erase", func(n *nemesis) { n.erase() }},
	{"change the policy", changePolicy},
	{"add a partition", addPartition},
	{"save a snapshot", saveSnapshot},
	{"pause the group", pauseGroup},
	{"fill the queues", fillQueues},
	{"abort transactions", func(n *nemesis) { n.abortTransactions() }},
	{"scrub", scrub},
	{"create and delete a topic", churnTopic},
}

// policy returns the policy, in which the guest may publish or not.
func policy(guestPublishes bool) []byte {
	denied := map[bool]string{true: "nothing", false: events}[guestPublishes]
	return fmt.Appendf(nil, `
bindings:
  - identity: %q
    allow:
      - {verbs: [publish, subscribe, consume, manage, describe], topics: [">"], groups: [">"]}
      - {verbs: [import], topics: ["removed.>"]}
      - {verbs: [transact], transactional_ids: [">"]}
      - {verbs: [observe, admin, backup]}
  - identity: %q
    deny: [{verbs: [publish], topics: [%s]}]
quotas:
  - {identity: %q, publish: %dKiB/s}
  - {identity: %q, publish: 100MiB/s}
  - {identity: %[1]q, publish: 1MiB/s, read: 1MiB/s}
  - {topics: ">", storage: 10GiB}
`, identityOf("*"), identityOf("guest"), denied, identityOf(bulk), bulkQuota>>10, identityOf(burster))
}

// create adds the standby, and creates the topics and the groups.
func (l *load) create() {
	l.await("add the standby", func(ctx context.Context) error {
		return admin.New(l.admin).Cluster().JoinStandby(ctx, standby, l.Address(standby).Peer)
	})

	for name, spec := range map[string]client.TopicSpec{
		events:      {Partitions: 2, Tiered: true, LocalAge: localAge},
		debits:      {Partitions: outputPartitions, Tiered: true, LocalAge: localAge},
		credits:     {Partitions: outputPartitions},
		deadLetters: {Tiered: true, LocalAge: localAge},
		forever:     {Tiered: true, LocalAge: localAge},
		bounded:     {Tiered: true, LocalAge: localAge, MaxBytes: boundedBytes, MaxAge: time.Hour},
		jobs:        {Queue: true},
		prices:      {Compact: true, TombstoneAge: time.Minute},
		bulk:        {MaxAge: 5 * time.Second},
	} {
		l.createTopic(name, spec)
	}
	for name, spec := range map[string]client.GroupSpec{
		handlers: {Topics: []string{events}, DeadLetter: deadLetters},
		jobs:     {Topics: []string{jobs}, MaxDeliver: 2},
	} {
		spec.AckWait, spec.Backoff = ackWait, []time.Duration{100 * time.Millisecond}
		l.createGroup(name, spec)
	}

	l.createOrders()
}

func (l *load) createGroup(name string, spec client.GroupSpec) {
	l.await("create the group "+name, func(ctx context.Context) error {
		_, _, err := l.admin.Groups().CreateIfMissing(ctx, name, spec, client.Earliest())
		return err
	})
}

func (l *load) createTopic(name string, spec client.TopicSpec) {
	l.await("create "+name, func(ctx context.Context) error {
		_, _, err := l.admin.Topics().CreateIfMissing(ctx, name, spec)
		return err
	})
}

func transfer(n *nemesis) {
	to := voters[n.random.IntN(len(voters))]
	n.await("transfer to "+to, func(ctx context.Context) error {
		return admin.New(n.admin).Cluster().TransferLeader(ctx, to)
	})
}

// changeKey follows docs/operations/encryption.md.
func changeKey(n *nemesis) {
	old := n.key
	key := newKey()
	id := ""
	n.awaitMembers(n.admin, nodes, "one key", func(m *admin.MemberInfo) bool { return len(m.Keys) == 1 })
	n.writeKeys(old, key)

	n.awaitMembers(n.admin, nodes, "both keys", func(m *admin.MemberInfo) bool {
		if len(m.Keys) == 2 {
			id = m.Keys[1]
		}
		return len(m.Keys) == 2
	})

	n.writeKeys(key, old)
	n.awaitMembers(n.admin, nodes, "the new key", func(m *admin.MemberInfo) bool { return slices.Index(m.Keys, id) == 0 })
	n.erase()
	for _, id := range slices.Concat(nodes, nodes) { // a node may copy an old segment after it was asked
		n.await("rewrite "+id, func(ctx context.Context) error {
			metrics, err := n.metrics(ctx, id)
			if keys, known := metrics["waxwing_encryption_old_keys"]; err == nil && (!known || keys > 0) {
				err = errors.New("it needs the old key")
			}
			return err
		})
	}

	n.writeKeys(key)
	n.key = key
}

func (l *load) erase() {
	var index uint64
	l.await("begin to erase", func(ctx context.Context) (err error) {
		index, err = admin.New(l.admin).Storage().Erase(ctx)
		return err
	})
	l.awaitMembers(l.admin, nodes, "erase", func(m *admin.MemberInfo) bool { return m.Erased >= index })
}

// changePolicy takes the guest's right away for a while. The checker looks for the records that were denied.
func changePolicy(n *nemesis) {
	for _, allowed := range []bool{false, true} {
		n.await("apply the policy", func(ctx context.Context) error {
			current, err := admin.New(n.admin).Policy().Get(ctx)
			if err == nil {
				_, err = admin.New(n.admin).Policy().Apply(ctx,
					admin.PolicyChange{Document: policy(allowed), Expect: current.Version})
			}
			return err
		})
		tick.Pause(n.ctx, n.upTo(3*time.Second))
	}
}

func addPartition(n *nemesis) {
	const partitionsMax = 4 // each one keeps records, so the number must stop growing early
	partitions := min(n.partitions.Load()+1, partitionsMax)
	n.await("add a partition", func(ctx context.Context) error {
		_, err := n.admin.Topics().Alter(ctx, events, client.TopicSpec{Partitions: partitions})
		return err
	})
	n.partitions.Store(partitions)
}

func saveSnapshot(n *nemesis) {
	n.await("save a snapshot", func(context.Context) error {
		_ = os.Remove(n.File("backup"))
		return n.waxwing("snapshot", "save", "backup", "--without-tier")
	})
	n.must(n.waxwing("snapshot", "verify", "backup", "--decrypt-key", "archive.key"))
}

func pauseGroup(n *nemesis) {
	n.whilePaused(handlers, func() { tick.Pause(n.ctx, n.upTo(2*time.Second)) })
}

func (l *load) whilePaused(group string, work func()) {
	l.await("pause "+group, func(ctx context.Context) error {
		_, err := l.admin.Groups().Pause(ctx, group)
		return err
	})

	work()

	l.await("resume "+group, func(ctx context.Context) error {
		_, err := l.admin.Groups().Resume(ctx, group)
		return err
	})
}

func (l *load) abortTransactions() {
	l.await("abort transactions", func(ctx context.Context) error {
		for t, err := range admin.New(l.admin).Transactions(ctx, "") {
			if err == nil {
				err = admin.New(l.admin).AbortTransaction(ctx, t.ID, t.Identity)
			}
			if err != nil && !errors.Is(err, client.ErrNotFound) {
				return err
			}
		}
		return nil
	})
}

// scrub makes a node check its segments. It logs damage, which fails the test.
func scrub(n *nemesis) {
	n.await("scrub", func(ctx context.Context) error {
		_, err := admin.New(n.admin).Storage().StartScrub(ctx)
		return err
	})
}

func churnTopic(n *nemesis) {
	name := fmt.Sprint("temporary.", serial.Add(1))
	n.createTopic(name, client.TopicSpec{Partitions: 3})
	n.await("publish to "+name, func(ctx context.Context) error {
		_, err := n.admin.Publish(ctx, name, client.Record{Body: []byte(name)})
		return err
	})

	n.remove(name, n.admin.Topics().Delete)
}

// remove repeats the removal of a topic or group until it is gone.
func (l *load) remove(name string, attempt func(context.Context, string) error) {
	l.await("delete "+name, func(ctx context.Context) error {
		err := attempt(ctx, name)
		if errors.Is(err, client.ErrNotFound) {
			return nil
		}
		return err
	})
}
