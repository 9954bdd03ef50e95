package e2e

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/recordbatchtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// limitCase fills a limit, or several whose costs multiply.
type limitCase struct {
	name  string
	suite suite.Suite
	rows  []string // how its rows in docs/reference/limits.md begin
	fill  func(*limitSite)
}

// limitsWithoutState bound one request or a rate, so nothing accumulates. docs/internals/limits.md names their tests.
var limitsWithoutState = []string{"Record size", "Largest record", "Batch size", "Records per batch",
	"Headers per record", "Atomic publish", "Patterns per subscription", "Outstanding requests",
	"Header filters", "Named topics", "Regular expression", "Changes",
	"Wildcard positions", "Committed offsets"}

var limitCases = []limitCase{
	{"empty", suite.Nightly, nil, func(*limitSite) {}},
	{"topics-subscriptions", suite.Full, []string{"`topics`", "Subscriptions and memberships"},
		func(s *limitSite) { s.fillSubscriptions(numbered("a.t%d.>")) }},
	{"topics-wildcards", suite.Nightly, nil, func(s *limitSite) { s.fillSubscriptions(numbered("*.t%d.>")) }},
	{"topics-patterns", suite.Nightly, nil, func(s *limitSite) {
		s.fillSubscriptions(func(int) []string { return costlyPatterns() })
	}},
	{"partitions-subscriptions", suite.Full, []string{"`partitions`", "Partitions per topic", "Partitions per new",
		"Subscribed partitions", "Subscription memory"}, (*limitSite).fillPartitions},
	{"topics-groups", suite.Nightly, []string{"`groups`", "`group_memory`"},
		func(s *limitSite) { s.fillGroups(s.tenant, "*.t%d.>") }},
	{"topics-admin-groups", suite.Full, []string{"`groups`"}, func(s *limitSite) { s.fillGroups(s.admin, "a.t%d.>") }},
	{"groups-removed", suite.Full, nil, (*limitSite).removeCostlyGroups},
	{"groups-patterns", suite.Nightly, []string{"`topics`", "`groups`"}, func(s *limitSite) {
		s.createLongTopics(s.limit("`topics`"))
		s.createCostlyGroups(s.limit("`groups`"))
	}},
	{"groups-queue", suite.Nightly, []string{"`groups`"}, (*limitSite).fillQueue},
	{"groups-positions", suite.Nightly, []string{"`group_bytes`"}, (*limitSite).fillPositions},
	{"postponed", suite.Full, nil, (*limitSite).fillPostponed},
	{"parked", suite.Nightly, []string{"Parked records"}, func(s *limitSite) { s.fillParked(s.tenant) }},
	{"parked-admin-group", suite.Full, []string{"Group state"}, func(s *limitSite) { s.fillParked(s.admin) }},
	{"scheduled", suite.Nightly, []string{"`scheduled`"}, func(s *limitSite) {
		s.fillScheduled(s.limit("`scheduled`"), 100, 24*time.Hour)
	}},
	{"scheduled-bytes", suite.Nightly, []string{"`scheduled_bytes`"}, func(s *limitSite) {
		s.fillScheduled(s.limit("`scheduled_bytes`")>>18, 255<<10, 24*time.Hour)
	}},
	{"scheduled-due", suite.Nightly, nil, (*limitSite).fillDue},
	{"idempotency-keys", suite.Nightly, []string{"`idempotency_keys`"}, (*limitSite).fillIdempotencyKeys},
	{"kafka-groups", suite.Full, []string{"Kafka member memory", "Partitions per identity"},
		func(s *limitSite) { s.fillKafkaMembers(limitPart(3000*min(s.gib, 2)), 1) }},
	{"kafka-members", suite.Nightly, []string{"Members per Kafka group"}, func(s *limitSite) {
		s.fillKafkaMembers(1, s.limit("Members per Kafka group"))
	}},
	{"kafka-names", suite.Full, []string{"Topic names per"}, (*limitSite).fillKafkaNames},
	{"kafka-unread", suite.Full, nil, (*limitSite).leaveKafkaAnswersUnread},
	{"kafka-offsets", suite.Nightly, []string{"`group_bytes`"}, (*limitSite).fillKafkaOffsets},
	{"producers", suite.Nightly, []string{"Tracked producers", "Producers per identity"}, func(s *limitSite) {
		s.fillProducers(s.limit("Producers per identity"), 1)
	}},
	{"producers-partitions", suite.Full, []string{"Producer-partition pairs", "`kafka_producers`"}, func(s *limitSite) {
		s.fillProducers(s.limit("`kafka_producers`")/501, 500) // Each producer also counts as a pair.
	}},
	{"transactions", suite.Nightly, []string{"`transactions`", "`transaction_bytes`"}, (*limitSite).fillTransactions},
	{"transactional-ids", suite.Nightly, []string{"Idle transactional IDs"}, func(s *limitSite) {
		s.eachKafka(s.limit("Idle transactional IDs")/2, func(k *kafkatest.Client, i int) error {
			return errorOf(initLimitProducer(k, new(fmt.Sprint("a.id", i))))
		})
	}},
	{"tokens", suite.Nightly, []string{"`tokens`"}, (*limitSite).fillTokens},
	{"certificates", suite.Nightly, []string{"`certificates`"}, (*limitSite).fillCertificates},
	{"revocations", suite.Nightly, []string{"`revocations`"}, (*limitSite).fillRevocations},
	{"policy", suite.Full, []string{"[Policy size]"}, (*limitSite).fillPolicy},
	{"connections", suite.Nightly, []string{"`connections`"}, func(s *limitSite) {
		for range s.limit("`connections`") - 1 {
			s.Dial(s.t, s.ClientOptions("tenant", (s.leader+1)%len(s.IDs)))
		}
	}},
}

// tenantTopic names the topics that createTopics makes.
func tenantTopic(i int) string { return fmt.Sprintf("a.t%d.x", i) }

func (s *limitSite) createTopics(n, partitions int) {
	s.eachNative("tenant", n, func(c *client.Client, i int) error {
		return errorOf(c.Topics().Create(s.ctx, tenantTopic(i), client.TopicSpec{Partitions: uint32(partitions)}))
	})
}

// padding makes a name as long as it can be, with as many segments as possible.
var padding = strings.Repeat(".", 238)

// createLongTopics makes topics that "a.tN.>" matches.
func (s *limitSite) createLongTopics(n int) {
	s.eachNative("tenant", n, func(c *client.Client, i int) error {
		return errorOf(c.Topics().Create(s.ctx, fmt.Sprintf("a.t%d%sx", i, padding), client.TopicSpec{}))
	})
}

// costlyPatterns returns patterns that no index narrows down, and that fail only at the end of each long name.
func costlyPatterns() (patterns []string) {
	for i := range 64 {
		patterns = append(patterns, fmt.Sprintf("a.*%sy%d", padding, i))
	}
	return patterns
}

func (s *limitSite) createCostlyGroups(n int) {
	spec := client.GroupSpec{Topics: costlyPatterns()}
	s.eachNative("tenant", n, func(c *client.Client, i int) error {
		return errorOf(c.Groups().Create(s.ctx, fmt.Sprint("a.g", i), spec, client.Latest()))
	})
}

// removeCostlyGroups lets the neighbour and the admin work while half of the groups are removed.
func (s *limitSite) removeCostlyGroups() {
	const topics, removed = 3000, 100
	s.createLongTopics(topics)
	s.createCostlyGroups(2 * removed)

	var removals sync.WaitGroup
	defer removals.Wait()

	for i := range removed {
		c := s.connect("tenant")
		removals.Go(func() {
			if err := c.Groups().Delete(s.ctx, fmt.Sprint("a.g", i)); err != nil {
				s.fail(err)
			}
		})
	}

	s.runSteps(3)
}

// fillQueue attaches all groups to a protected queue, and gives them one dead-letter topic.
func (s *limitSite) fillQueue() {
	partitions := uint32(s.limit("Partitions per topic"))
	queue := client.TopicSpec{Queue: true, Protected: true, Partitions: partitions}
	s.must(errorOf(s.tenant.Topics().Create(s.ctx, "a.queue", queue)))
	s.must(errorOf(s.tenant.Topics().Create(s.ctx, "a.letters", client.TopicSpec{Partitions: partitions})))

	spec := client.GroupSpec{Topics: []string{"a.queue"}, DeadLetter: "a.letters"}
	s.eachNative("tenant", s.limit("`groups`"), func(c *client.Client, i int) error {
		return errorOf(c.Groups().Create(s.ctx, fmt.Sprint("a.g", i), spec, client.Earliest()))
	})

	s.must(errorOf(s.tenant.Topics().Purge(s.ctx, "a.letters")))
}

// fillPositions makes groups that have a position in every partition of a topic.
func (s *limitSite) fillPositions() {
	const partitions, positionBytes = 1000, 400
	s.createTopics(1, partitions)
	set := s.tenant.NewPublishSet()
	for i := range uint32(partitions) {
		set.Add(s.ctx, tenantTopic(0), limitRecord, client.ToPartition(i))
	}
	s.must(set.Wait(s.ctx))

	spec := client.GroupSpec{Topics: []string{tenantTopic(0)}}
	s.eachNative("tenant", s.limit("`group_bytes`")/partitions/positionBytes, func(c *client.Client, i int) error {
		return errorOf(c.Groups().Create(s.ctx, fmt.Sprint("a.g", i), spec, client.Latest()))
	})
}

// eachNative is each with many connections, because a node runs only a few requests of one connection at once.
func (s *limitSite) eachNative(name string, n int, do func(c *client.Client, i int) error) {
	clients := make([]*client.Client, min(n, 64))
	for i := range clients {
		clients[i] = s.connect(name)
		defer clients[i].Close(s.ctx)
	}
	s.each(n, func(i int) error { return do(clients[i%len(clients)], i) })
}

// openStreams opens n subscriptions or memberships of the tenant, on as few connections as the limit allows.
func (s *limitSite) openStreams(n int, open func(c *client.Client, i int) error) {
	clients := make([]*client.Client, n/s.limit("Subscriptions and memberships")+1)
	for i := range clients {
		clients[i] = s.connect("tenant")
	}
	s.each(n, func(i int) error { return open(clients[i%len(clients)], i) })
}

// fitting returns how many things of a size fit into the tenant's half of a memory, with a tenth to spare.
func (s *limitSite) fitting(row string, bytes int) int { return s.limit(row) / 20 * 9 / bytes }

// numbered returns a function that puts a number into a pattern.
func numbered(pattern string) func(i int) []string {
	return func(i int) []string { return []string{fmt.Sprintf(pattern, i)} }
}

func (s *limitSite) fillSubscriptions(patterns func(i int) []string) {
	s.createLongTopics(s.limit("`topics`"))
	s.openStreams(s.fitting("Subscription memory", 8<<10+300), func(c *client.Client, i int) error {
		return errorOf(c.Subscribe(s.ctx, client.SubscribeOptions{Topics: patterns(i)}))
	})
}

func (s *limitSite) fillPartitions() {
	partitions := s.limit("Partitions per topic")
	s.createTopics(s.limit("`partitions`")/partitions, partitions)

	var topics []string
	for i := range s.limit("Partitions per new") / partitions {
		topics = append(topics, tenantTopic(i))
	}

	positions := min(s.limit("Subscribed partitions"), s.fitting("Subscription memory", 300))
	s.openStreams(positions/partitions/len(topics), func(c *client.Client, _ int) error {
		return errorOf(c.Subscribe(s.ctx, client.SubscribeOptions{Topics: topics}))
	})
}

func (s *limitSite) fillGroups(creator *client.Client, pattern string) {
	s.createLongTopics(s.limit("`topics`"))
	s.each(s.limit("`groups`")-1, func(i int) error { // The admin has already created the neighbour's group.
		return s.createGroup(creator, fmt.Sprint("a.g", i), fmt.Sprintf(pattern, i))
	})

	s.openStreams(s.fitting("`group_memory`", 16<<10+500), func(c *client.Client, i int) error {
		return errorOf(c.OpenConsumer(s.ctx, fmt.Sprint("a.g", i), client.ConsumeOptions{Window: 8}))
	})
}

// openJobs publishes n jobs, and joins a new group that has them.
func (s *limitSite) openJobs(creator *client.Client, n, partitions int) *client.Consumer {
	s.createTopics(1, partitions)
	s.must(s.createGroup(creator, "a.workers", tenantTopic(0)))
	set := s.tenant.NewPublishSet()
	for i := range n {
		set.Add(s.ctx, tenantTopic(0), limitRecord, client.ToPartition(uint32(i%partitions)))
	}
	s.must(set.Wait(s.ctx))

	member, err := s.tenant.OpenConsumer(s.ctx, "a.workers", client.ConsumeOptions{})
	s.must(err)
	return member
}

// fillPostponed also checks that waiting jobs cost their own group no concurrency.
func (s *limitSite) fillPostponed() {
	jobs := limitPart(140_000 * min(s.gib, 4)) // The limit of one group does not grow further.
	member := s.openJobs(s.admin, jobs, 1)
	for range jobs {
		job, err := member.Next(s.ctx)
		s.must(err)
		s.must(job.Postpone(24 * time.Hour))
	}
	s.must(member.Flush(s.ctx))
	s.must(member.Close())

	ctx, cancel := context.WithTimeout(s.ctx, stepTimeout)
	defer cancel()
	s.must(holdEightJobs(ctx, s.tenant, "a.workers", tenantTopic(0)))
}

// fillParked rejects jobs with long reasons until the group is full.
func (s *limitSite) fillParked(creator *client.Client) {
	const reasonBytes = 500
	jobs := s.limit("Group state") / reasonBytes
	member := s.openJobs(creator, jobs, jobs/s.limit("Parked records")+1)

	notFull, full := context.WithCancel(s.ctx)
	defer full()
	s.each(jobs, func(int) error {
		job, err := member.Next(notFull)
		if err == nil {
			err = job.Term(notFull, strings.Repeat("x", reasonBytes))
		}

		if errors.Is(err, client.ErrLimit) || notFull.Err() != nil {
			full()
			return nil
		}
		return err
	})
}

func (s *limitSite) fillScheduled(n, bodyBytes int, delay time.Duration) (due time.Time) {
	s.createTopics(1, 1)
	record := client.Record{Body: make([]byte, bodyBytes)}
	rand.Read(record.Body)

	due = time.Now().Add(delay)
	s.eachNative("tenant", n, func(c *client.Client, _ int) error {
		return errorOf(c.Schedule(s.ctx, tenantTopic(0), record, client.DueAt(due)))
	})
	return due
}

// fillDue returns when many delayed records become due that have left the cache.
func (s *limitSite) fillDue() {
	due := s.fillScheduled(limitPart(40_000), 100, time.Duration(limitPart(40))*time.Second)
	s.createTopic("bulk", smallPartitions)
	s.burst("bulk", 1, largestBody, limitPart(128<<20))
	tick.Pause(s.ctx, time.Until(due))
}

func (s *limitSite) fillIdempotencyKeys() {
	s.createTopics(1, 1)
	web := &http.Transport{TLSClientConfig: s.TLS("tenant"), MaxIdleConnsPerHost: 64}
	defer web.CloseIdleConnections()

	s.each(s.limit("`idempotency_keys`"), func(i int) error {
		q, _ := http.NewRequestWithContext(s.ctx, "POST", s.recordsURL(tenantTopic(0)), strings.NewReader("x"))
		q.Header.Set("Idempotency-Key", fmt.Sprint("key-", i))
		a, err := web.RoundTrip(q)
		if err != nil {
			return err
		}
		defer a.Body.Close()

		body, err := io.ReadAll(a.Body)
		if a.StatusCode != http.StatusOK {
			return fmt.Errorf("%s: %s", a.Status, body)
		}
		return err
	})
}

func (s *limitSite) fillTokens() {
	s.each(s.limit("`tokens`"), func(i int) error {
		return errorOf(admin.New(s.admin).Certificates().CreateToken(s.ctx,
			admin.TokenSpec{Identity: numberedIdentity("device", i)}))
	})
}

func (s *limitSite) fillCertificates() {
	common := s.ClientOptions("tenant", s.leader)
	common.Servers = common.Servers[:1]

	s.each(s.limit("`certificates`"), func(i int) error {
		// A token counts against its limit until it expires, even if it was used.
		spec := admin.TokenSpec{Identity: numberedIdentity("device", i), TTL: 20 * time.Second}
		token, err := admin.New(s.admin).Certificates().CreateToken(s.ctx, spec)
		for errors.Is(err, client.ErrLimit) && tick.Pause(s.ctx, time.Second) {
			token, err = admin.New(s.admin).Certificates().CreateToken(s.ctx, spec)
		}
		if err != nil {
			return err
		}

		// Enroll locks the folder of its files.
		dir, err := os.MkdirTemp(s.Dir, "device")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)

		o := common
		o.CertFile = dir + "/crt"
		o.KeyFile = dir + "/key"

		// A node limits the enrolments of each address.
		o.Dialer = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 1, byte(i>>8), byte(i))}}).DialContext
		return client.Enroll(s.ctx, o, token.Text)
	})
}

// fillRevocations adds one entry at a time, because each makes the nodes check the waiting commands again.
func (s *limitSite) fillRevocations() {
	for range s.limit("`revocations`") {
		s.must(s.revoke(s.ctx))
	}

	// The descendants of one thief can fill the list, so the admin must be able to revoke the next one.
	last := admin.Revocation{Identity: numberedIdentity("thief", 0)}
	if *limitsPercent == 100 {
		_, err := admin.New(s.admin).Revocations().Add(s.ctx, last, admin.RevokeOptions{})
		if !errors.Is(err, client.ErrLimit) || !strings.Contains(err.Error(), "--descendants") {
			s.t.Errorf("with a full list: got %v, want a refusal that advises --descendants", err)
		}
	}
	s.must(errorOf(admin.New(s.admin).Revocations().Add(s.ctx, last, admin.RevokeOptions{Descendants: true})))

	const forSteps = 110
	for i := range forSteps {
		s.must(admin.New(s.admin).Revocations().Remove(s.ctx, admin.Revocation{Identity: numberedIdentity("thief", i)}))
	}
}

func (s *limitSite) fillPolicy() {
	old, err := admin.New(s.admin).Policy().Get(s.ctx)
	s.must(err)

	bindings := []byte("\nbindings:\n")
	const forSteps = 512
	size := s.limit("[Policy size]") - len(old.Document) - forSteps
	for i := 0; len(bindings) < size; i++ {
		bindings = fmt.Appendf(bindings, "  - {identity: %s, allow: [{verbs: [observe]}]}\n", numberedIdentity("app", i))
	}

	before, after, found := strings.Cut(string(old.Document), "\nbindings:\n")
	if !found {
		s.t.Fatalf("the policy has no bindings:\n%s", old.Document)
	}
	change := admin.PolicyChange{Document: []byte(before + string(bindings) + after), Expect: old.Version}
	s.must(errorOf(admin.New(s.admin).Policy().Apply(s.ctx, change)))
}

// dialKafka connects to the first leader, which coordinates groups and transactions.
func (s *limitSite) dialKafka() *kafkatest.Client {
	conn, err := tls.Dial("tcp", s.Address(s.IDs[s.leader]).Kafka, s.TLS("tenant"))
	s.must(err)
	context.AfterFunc(s.ctx, func() { conn.Close() })
	return kafkatest.New(s.t, conn)
}

// eachKafka is each with a Kafka connection of the tenant for each call.
func (s *limitSite) eachKafka(n int, do func(k *kafkatest.Client, i int) error) {
	idle := make(chan *kafkatest.Client, min(n, 64))
	for range cap(idle) {
		k := s.dialKafka()
		defer k.Conn.Close()
		idle <- k
	}

	s.each(n, func(i int) error {
		k := <-idle
		defer func() { idle <- k }()
		return do(k, i)
	})
}

// tryKafka is kafkatest.Do for any goroutine. code finds the error code in the answer.
func tryKafka[A kmsg.Response](k *kafkatest.Client, q kmsg.Request, code func(A) int16) (answer A, err error) {
	if err := k.Send(q); err != nil {
		return answer, err
	}
	a, err := k.Receive(q)
	if err != nil {
		return answer, err
	}

	answer = a.(A)
	if code(answer) != 0 {
		err = fmt.Errorf("%s: error code %d", kmsg.NameForKey(q.Key()), code(answer))
	}
	return answer, err
}

// fillKafkaMembers joins groups before their topics exist, so that the assignments grow without a request.
func (s *limitSite) fillKafkaMembers(groups, membersEach int) {
	code := func(a *kmsg.ConsumerGroupHeartbeatResponse) int16 { return a.ErrorCode }
	heartbeats := make([]*kmsg.ConsumerGroupHeartbeatRequest, groups*membersEach)
	s.eachKafka(len(heartbeats), func(k *kafkatest.Client, i int) error {
		q := kafkatest.JoiningHeartbeat(fmt.Sprint("a.g", i%groups), fmt.Sprint("m", i), "",
			tenantTopic(0), tenantTopic(1), tenantTopic(2))
		a, err := tryKafka(k, q, code)
		if err == nil {
			heartbeats[i] = &kmsg.ConsumerGroupHeartbeatRequest{Version: q.Version, Group: q.Group, MemberID: q.MemberID,
				MemberEpoch: a.MemberEpoch, RebalanceTimeoutMillis: -1}
		}
		return err
	})

	s.createTopics(3, s.limit("Partitions per topic"))

	// The members send heartbeats until the leader restarts. A limit may refuse them, so errors do not count.
	k := s.dialKafka()
	s.work.Go(func() {
		for tick.Pause(s.ctx, 5*time.Second) {
			for _, q := range heartbeats {
				if a, err := tryKafka(k, q, code); err == nil {
					q.MemberEpoch = a.MemberEpoch
				}
			}
		}
	})

	// Groups notice new topics within one interval of heartbeats.
	tick.Pause(s.ctx, 6*time.Second)
}

// fillKafkaNames gives classic members as many short topic names as the tenant may have. The neighbour and the admin
// work while many requests look at these names. The members then leave, and join again.
func (s *limitSite) fillKafkaNames() {
	const nameBytes = 50
	perMember := s.limit("Topic names per")
	identityBytes := min(s.limit("Kafka member memory")/2, limitPart(32<<20))
	groups := identityBytes / nameBytes / perMember

	// The order is descending, so that each name displaces another one among the first.
	names := make([]string, perMember)
	for i := range names {
		names[i] = fmt.Sprintf("a.%06d", len(names)-i)
	}
	var assignment kmsg.ConsumerMemberAssignment
	for _, name := range names {
		assignment.Topics = append(assignment.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: name + "x"})
	}

	members := make([]string, groups)
	join := func(k *kafkatest.Client, i int) error {
		q := kafkatest.ClassicJoin(fmt.Sprint("a.g", i), names...)
		joined, err := tryKafka(k, q, func(a *kmsg.JoinGroupResponse) int16 { return a.ErrorCode })
		if err != nil {
			return err
		}

		members[i] = joined.MemberID
		own := kmsg.SyncGroupRequestGroupAssignment{MemberID: joined.MemberID, MemberAssignment: assignment.AppendTo(nil)}
		syncing := &kmsg.SyncGroupRequest{Group: q.Group, MemberID: joined.MemberID, Generation: joined.Generation,
			GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{own}}
		return errorOf(tryKafka(k, syncing, func(a *kmsg.SyncGroupResponse) int16 { return a.ErrorCode }))
	}
	s.eachKafka(groups, join)

	var requests sync.WaitGroup
	for range 32 {
		k, c := s.dialKafka(), s.connect("tenant")
		requests.Go(func() {
			q := &kmsg.OffsetDeleteRequest{Group: "a.g0"}
			_, deleteErr := tryKafka(k, q, func(a *kmsg.OffsetDeleteResponse) int16 { return a.ErrorCode })
			if err := errors.Join(deleteErr, errorOf(c.Groups().Get(s.ctx, "a.g0"))); err != nil {
				s.fail(err)
			}
		})
	}
	s.runSteps(3)
	requests.Wait()

	s.eachKafka(groups, func(k *kafkatest.Client, i int) error {
		q := &kmsg.LeaveGroupRequest{Group: fmt.Sprint("a.g", i), MemberID: members[i]}
		return errorOf(tryKafka(k, q, func(a *kmsg.LeaveGroupResponse) int16 { return a.ErrorCode }))
	})
	s.eachKafka(groups, join)
}

// leaveKafkaAnswersUnread sends each of three requests on many connections at once, and reads no answer: a large join
// that must wait for its turn, and a small join and a small sync with large answers.
func (s *limitSite) leaveKafkaAnswersUnread() {
	const largeBytes = 4<<20 - 100
	joinCode := func(a *kmsg.JoinGroupResponse) int16 { return a.ErrorCode }
	k := s.dialKafka()

	stranger := kafkatest.ClassicJoin("a.g", slices.Repeat([]string{"a." + strings.Repeat("x", 37)}, 100_000)...)
	stranger.MemberID = "unknown"
	s.floodKafka(stranger)

	// The group leader is small. Until it assigns, each of its joins gets the metadata of the other member.
	join := kafkatest.ClassicJoin("a.g", "a.t")
	join.RebalanceTimeoutMillis = join.SessionTimeoutMillis
	joined, err := tryKafka(k, join, joinCode)
	s.must(err)
	join.MemberID = joined.MemberID

	large := kafkatest.ClassicJoin("a.g")
	large.Protocols[0].Metadata = make([]byte, largeBytes)
	s.must(s.dialKafka().Send(large))
	for len(joined.Members) < 2 && tick.Pause(s.ctx, 100*time.Millisecond) {
		joined, err = tryKafka(k, join, joinCode)
		s.must(err)
	}
	s.floodKafka(join)

	// The names make each sync wait for its turn.
	var assignment kmsg.ConsumerMemberAssignment
	for range 80_000 {
		assignment.Topics = append(assignment.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: strings.Repeat("a", 45)})
	}
	own := kmsg.SyncGroupRequestGroupAssignment{MemberID: join.MemberID, MemberAssignment: assignment.AppendTo(nil)}
	syncing := &kmsg.SyncGroupRequest{Group: join.Group, MemberID: join.MemberID, Generation: joined.Generation,
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{own}}
	s.must(errorOf(tryKafka(k, syncing, func(a *kmsg.SyncGroupResponse) int16 { return a.ErrorCode })))

	syncing.GroupAssignment = nil
	s.floodKafka(syncing)
}

// floodKafka sends a request on many connections, and lets the neighbour and the admin work meanwhile.
func (s *limitSite) floodKafka(q kmsg.Request) {
	clients := make([]*kafkatest.Client, limitPart(400))
	for i := range clients {
		clients[i] = s.dialKafka()
	}

	var writes sync.WaitGroup
	defer writes.Wait()

	frame := kafkatest.Frame(q, 1)
	for _, k := range clients {
		defer k.Conn.NetConn().Close()
		writes.Go(func() { _, _ = k.Conn.Write(frame) }) // The node need not read it before the connection closes.
	}

	const seconds = 6
	for range seconds {
		tick.Pause(s.ctx, time.Second)
		s.runSteps(1)
	}
}

func (s *limitSite) fillKafkaOffsets() {
	const partitions, offsetBytes = 1000, 100
	s.createTopics(1, partitions)
	offsets := []kmsg.OffsetCommitRequestTopic{{Topic: tenantTopic(0)}}
	for p := range int32(partitions) {
		offsets[0].Partitions = append(offsets[0].Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: p})
	}

	s.eachKafka(s.limit("`group_bytes`")/partitions/offsetBytes, func(k *kafkatest.Client, i int) error {
		q := &kmsg.OffsetCommitRequest{Version: 5, Group: fmt.Sprint("a.g", i), Generation: -1, Topics: offsets}
		return errorOf(tryKafka(k, q, func(a *kmsg.OffsetCommitResponse) int16 {
			return a.Topics[0].Partitions[0].ErrorCode
		}))
	})
}

func initLimitProducer(k *kafkatest.Client, id *string) (*kmsg.InitProducerIDResponse, error) {
	q := &kmsg.InitProducerIDRequest{Version: 1, TransactionalID: id, TransactionTimeoutMillis: 900_000}
	return tryKafka(k, q, func(a *kmsg.InitProducerIDResponse) int16 { return a.ErrorCode })
}

// firstBatches returns a request with the first batch of a producer for each partition. id may be nil.
func firstBatches(producer *kmsg.InitProducerIDResponse, id *string, partitions int) *kmsg.ProduceRequest {
	head := kmsg.RecordBatch{ProducerID: producer.ProducerID, ProducerEpoch: producer.ProducerEpoch}
	if id != nil {
		head.Attributes = 0x10 // transactional
	}

	records := recordbatchtest.Encode(head, nil, kmsg.Record{Value: []byte("x")})
	topic := kmsg.ProduceRequestTopic{Topic: tenantTopic(0)}
	for p := range int32(partitions) {
		topic.Partitions = append(topic.Partitions, kmsg.ProduceRequestTopicPartition{Partition: p, Records: records})
	}
	return &kmsg.ProduceRequest{Version: 12, Acks: -1, TransactionID: id, Topics: []kmsg.ProduceRequestTopic{topic}}
}

func firstProduceError(a *kmsg.ProduceResponse) int16 {
	for _, p := range a.Topics[0].Partitions {
		if p.ErrorCode != 0 {
			return p.ErrorCode
		}
	}
	return 0
}

// produceOnce starts a producer, and writes to each partition. It returns the request.
func produceOnce(k *kafkatest.Client, partitions int) (*kmsg.ProduceRequest, error) {
	producer, err := initLimitProducer(k, nil)
	if err != nil {
		return nil, err
	}

	q := firstBatches(producer, nil, partitions)
	return q, errorOf(tryKafka(k, q, firstProduceError))
}

// fillProducers also checks that a retry of the oldest batch is not stored again.
func (s *limitSite) fillProducers(producers, partitions int) {
	s.createTopics(1, partitions)
	first := s.dialKafka()
	oldest, err := produceOnce(first, partitions)
	s.must(err)

	s.eachKafka(producers-1, func(k *kafkatest.Client, _ int) error { return errorOf(produceOnce(k, partitions)) })

	a, err := tryKafka(first, oldest, firstProduceError)
	s.must(err)
	if offset := a.Topics[0].Partitions[0].BaseOffset; offset != 0 {
		s.t.Errorf("the retry of the first batch was stored again, at offset %d", offset)
	}
}

func (s *limitSite) fillTransactions() {
	const partitionBytes = 128
	open := s.limit("`transactions`")
	partitions := s.limit("`transaction_bytes`") / open / partitionBytes
	s.createTopics(1, partitions)

	topic := kmsg.AddPartitionsToTxnRequestTopic{Topic: tenantTopic(0)}
	for p := range int32(partitions) {
		topic.Partitions = append(topic.Partitions, p)
	}

	// Writing to all these partitions at once would exceed kafka_producers, so most are only added.
	s.eachKafka(open, func(k *kafkatest.Client, i int) error {
		id := fmt.Sprint("a.id", i)
		producer, err := initLimitProducer(k, &id)
		if err != nil {
			return err
		}

		add := &kmsg.AddPartitionsToTxnRequest{Version: 1, TransactionalID: id, ProducerID: producer.ProducerID,
			ProducerEpoch: producer.ProducerEpoch, Topics: []kmsg.AddPartitionsToTxnRequestTopic{topic}}
		code := func(a *kmsg.AddPartitionsToTxnResponse) int16 { return a.Topics[0].Partitions[0].ErrorCode }
		if _, err := tryKafka(k, add, code); err != nil {
			return err
		}
		return errorOf(tryKafka(k, firstBatches(producer, &id, 1), firstProduceError))
	})
}
