package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/waxwing-mq/waxwing/client"
	clientadmin "github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

var (
	limitsPercent = flag.Int("limits.percent", 100, "fill only this part of each limit, to try a case quickly")
	limitsIdle    = flag.Duration("limits.idle", time.Minute, "how long BenchmarkFullLimits measures idle nodes")
)

// documentedLimits reads the tables of limits.md. It returns the values of each row by its first cell.
func documentedLimits(t testing.TB) map[string][]string {
	page, err := os.ReadFile("../../docs/reference/limits.md")
	if err != nil {
		t.Fatal(err)
	}

	rows := map[string][]string{}
	for line := range strings.Lines(string(page)) {
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		if strings.HasPrefix(line, "| ") && cells[0] != "Resource" {
			rows[cells[0]] = cells[1:]
		}
	}
	return rows
}

// limitRow returns the first cell of the only row that begins with prefix.
func limitRow(t testing.TB, rows map[string][]string, prefix string) string {
	var found []string
	for name := range rows {
		if strings.HasPrefix(name, prefix) {
			found = append(found, name)
		}
	}

	if len(found) != 1 {
		t.Fatalf("limits.md has the rows %q for %q, want one", found, prefix)
	}
	return found[0]
}

func TestEveryLimitHasACase(t *testing.T) {
	covered := slices.Clone(limitsWithoutState)
	for _, c := range limitCases {
		covered = append(covered, c.rows...)
	}

	rows, left := documentedLimits(t), documentedLimits(t)
	for _, prefix := range covered {
		delete(left, limitRow(t, rows, prefix))
	}
	for name := range left {
		t.Errorf("no case of limitCases fills the limit %q", name)
	}
}

// TestFullLimitsSpareTheNeighbour: one tenant fills a limit on three nodes with 1 GiB. Another tenant and the admin
// can still work, no node runs out of memory, and only the restart of the leader causes an election.
func TestFullLimitsSpareTheNeighbour(t *testing.T) {
	for _, c := range limitCases {
		t.Run(c.name, func(t *testing.T) {
			suite.Need(t, c.suite, "O-07")
			s := newLimitSite(t, 1)
			s.fill(c)
			s.runSteps(3)
			s.restartLeader()
			s.runSteps(3)
			s.passed("steps and restart")
		})
	}
}

// BenchmarkFullLimits prints tables of the CPU time that three nodes need for each step beside a full limit, as a
// multiple of that in an empty cluster. Run it with -benchtime 1x, and always select the case "empty".
func BenchmarkFullLimits(b *testing.B) {
	for _, gib := range []int{1, 8} {
		var empty []time.Duration
		var rows string
		for _, c := range limitCases {
			b.Run(fmt.Sprintf("%dGiB/%s", gib, c.name), func(b *testing.B) {
				s := newLimitSite(b, gib)
				s.fill(c)
				s.runSteps(3) // The first requests pay for caches.

				idle := s.cost(func() { tick.Pause(s.ctx, *limitsIdle) })
				costs := s.runSteps(100)
				costs = append(costs, time.Duration(float64(idle)/limitsIdle.Minutes()), s.restartLeader())

				rows += fmt.Sprintf("| %s |%s %d MiB |\n", c.name, costCells(costs, empty), s.peak.Load()>>20)
				if c.name == "empty" {
					empty = costs
				}
			})
		}

		if rows != "" {
			fmt.Printf("\n| full, with %d GiB |", gib)
			for _, step := range neighbourSteps {
				fmt.Printf(" %s |", step.name)
			}
			fmt.Printf(" idle minute | restart | memory |\n|%s\n%s\n", strings.Repeat("---|", len(neighbourSteps)+4), rows)
		}
	}
}

// costCells formats costs as multiples of those in an empty cluster, or as times if empty is nil.
func costCells(costs, empty []time.Duration) (cells string) {
	for i, cost := range costs {
		if empty == nil {
			cells += fmt.Sprintf(" %.1f ms |", cost.Seconds()*1000)
		} else {
			cells += fmt.Sprintf(" %.1f× |", float64(cost)/float64(empty[i]))
		}
	}
	return cells
}

// limitSite is a cluster with a tenant that fills limits, its neighbour and an admin.
type limitSite struct {
	*smallNodes
	gib                      int
	admin, tenant, neighbour *client.Client
	delayed                  *client.Subscription // of the neighbour's delayed records
	leader                   int                  // index of the first leader
	follower                 string               // a node that is never restarted
	term                     float64              // the raft term that must not end
	revoked                  int                  // how many identities the steps have revoked
}

func newLimitSite(t testing.TB, gib int) *limitSite {
	s := &limitSite{gib: gib}
	s.smallNodes = newNodesWith(t, gib<<30, processtest.Options{Nodes: 3, HTTPS: true, Kafka: true})
	s.must(s.Authority.ExportFile(s.File("issuer.pem"), s.File("passphrase")))
	s.Set(map[string]string{"issuer.file": s.File("issuer.pem"), "issuer.passphrase_file": s.File("passphrase")})
	s.start(s.IDs...)

	s.leader = slices.Index(s.IDs, s.Leader())
	s.follower = s.IDs[(s.leader+1)%len(s.IDs)]
	s.admin = s.connect("admin")
	s.tenant = s.connect("tenant")
	s.neighbour = s.connect("neighbour")

	for _, name := range []string{"b.events", "b.delayed", "b.jobs"} {
		s.must(errorOf(s.neighbour.Topics().Create(s.ctx, name, client.TopicSpec{})))
	}

	// The admin creates the neighbour's group, so it shares a limit with those that the admin creates for the tenant.
	s.must(s.createGroup(s.admin, "b.workers", "b.jobs"))

	var err error
	s.delayed, err = s.neighbour.Subscribe(s.ctx, client.SubscribeOptions{Topics: []string{"b.delayed"}})
	s.must(err)
	s.term = s.metric("waxwing_raft_term")
	return s
}

func errorOf[T any](_ T, err error) error { return err }

// connect prefers the leader, where load does the most harm.
func (s *limitSite) connect(name string) *client.Client {
	return s.Dial(s.t, s.ClientOptions(name, s.leader))
}

func (s *limitSite) createGroup(creator *client.Client, name, pattern string) error {
	spec := client.GroupSpec{Topics: []string{pattern}, AckWait: time.Hour}
	return errorOf(creator.Groups().Create(s.ctx, name, spec, client.Earliest()))
}

func (s *limitSite) metric(name string) float64 {
	web := http.Client{Transport: &http.Transport{TLSClientConfig: s.TLS("admin"), DisableKeepAlives: true}}
	answer, err := web.Get("https://" + s.Address(s.follower).HTTPS + "/metrics")
	s.must(err)
	page, err := io.ReadAll(answer.Body)
	s.must(errors.Join(err, answer.Body.Close()))

	_, rest, _ := strings.Cut(string(page), "\n"+name+" ")
	var value float64
	s.must(errorOf(fmt.Sscan(rest, &value)))
	return value
}

// limit returns how much one identity may have by a row of limits.md.
func (s *limitSite) limit(prefix string) int {
	rows := documentedLimits(s.t)
	cells := rows[limitRow(s.t, rows, prefix)]
	cell := cells[0]
	if len(cells) > 1 {
		values := strings.Split(cells[map[int]int{1: 1, 8: 2}[s.gib]], ", ")
		cell = values[len(values)-1]
	}

	m := regexp.MustCompile(`([\d.]+)(?: (.)iB)?`).FindStringSubmatch(strings.ReplaceAll(cell, ",", ""))
	number, err := strconv.ParseFloat(m[1], 64)
	s.must(err)
	return limitPart(int(number) << map[string]int{"K": 10, "M": 20, "G": 30}[m[2]])
}

func limitPart(n int) int { return max(1, int(float64(n)*float64(*limitsPercent)/100)) }

// each calls do for the numbers below n, many at once, so that their commands share raft entries.
func (s *limitSite) each(n int, do func(i int) error) {
	s.t.Helper()
	var next atomic.Int64
	var workers sync.WaitGroup
	for range 64 {
		workers.Go(func() {
			for i := int(next.Add(1)) - 1; i < n && s.ctx.Err() == nil; i = int(next.Add(1)) - 1 {
				err := do(i)
				for errors.Is(err, client.ErrOverloaded) && tick.Pause(s.ctx, 100*time.Millisecond) {
					err = do(i)
				}
				if err != nil {
					s.fail(fmt.Errorf("number %d of %d: %w", i, n, err))
				}
			}
		})
	}

	workers.Wait()
	s.must(nil)
}

func (s *limitSite) fill(c limitCase) {
	s.t.Logf("filling took %v of CPU time", s.cost(func() { c.fill(s) }).Round(time.Millisecond))
	s.wantNoElection("filling")

	// For the limits of the cluster, the nodes can confirm that the case does what it says.
	rows := documentedLimits(s.t)
	for _, row := range c.rows {
		if cells := rows[row]; len(cells) < 3 || !strings.Contains(cells[1], ", ") {
			continue
		}

		used := s.metric(fmt.Sprintf("waxwing_limit_used_ratio{limit=%q}", strings.Trim(row, "`")))
		if used*100 < 0.8*float64(*limitsPercent) {
			s.t.Errorf("the case has filled only %.1f %% of %s", used*100, row)
		}
	}
}

func (s *limitSite) wantNoElection(during string) {
	if term := s.metric("waxwing_raft_term"); term != s.term {
		s.t.Fatalf("%s: the raft term went from %v to %v", during, s.term, term)
	}
}

// cpuTimes returns the CPU time of each node by its process id. The ticks in /proc are too coarse for one step.
func (s *limitSite) cpuTimes() map[int]time.Duration {
	times := map[int]time.Duration{}
	for _, p := range s.Processes() {
		var used unix.Timespec
		clock := int32(^p.PID()<<3 | 2) // as clock_getcpuclockid(3) computes it
		s.must(unix.ClockGettime(clock, &used))
		times[p.PID()] = time.Duration(used.Nano())
	}
	return times
}

// cost returns the CPU time that all nodes use while do runs.
func (s *limitSite) cost(do func()) (sum time.Duration) {
	before := s.cpuTimes()
	do()
	for pid, after := range s.cpuTimes() {
		sum += after - before[pid]
	}
	return sum
}

// stepTimeout is far more than a step needs on a busy machine.
const stepTimeout = 20 * time.Second

// runSteps repeats each step, and returns their average costs.
func (s *limitSite) runSteps(rounds int) (costs []time.Duration) {
	for _, step := range neighbourSteps {
		cost := s.cost(func() {
			for range rounds {
				ctx, cancel := context.WithTimeout(s.ctx, stepTimeout)
				err := step.run(s, ctx)
				cancel()
				if err != nil {
					s.must(fmt.Errorf("%s: %w", step.name, err))
				}
			}
		})

		costs = append(costs, (cost / time.Duration(rounds)).Round(10*time.Microsecond))
		s.wantNoElection(step.name)
	}

	s.t.Logf("CPU time of the steps: %v", costs)
	return costs
}

func (s *limitSite) restartLeader() time.Duration {
	cost := s.cost(func() {
		s.kill(s.IDs[s.leader])
		s.must(s.publish(s.ctx))
		s.term = s.metric("waxwing_raft_term")
		s.start(s.IDs[s.leader])
	})

	s.wantNoElection("restart")
	return cost
}

var neighbourSteps = []struct {
	name string
	run  func(*limitSite, context.Context) error
}{
	{"publish", (*limitSite).publish},
	{"delay", (*limitSite).delay},
	{"8 jobs", (*limitSite).runJobs},
	{"topic", (*limitSite).createAndRemoveTopic},
	{"policy", (*limitSite).changePolicy},
	{"revoke", (*limitSite).revoke},
}

var limitRecord = client.Record{Body: make([]byte, 100)}

func (s *limitSite) publish(ctx context.Context) error {
	return errorOf(s.neighbour.Publish(ctx, "b.events", limitRecord))
}

func (s *limitSite) delay(ctx context.Context) error {
	if _, err := s.neighbour.Schedule(ctx, "b.delayed", limitRecord, client.Delay(10*time.Millisecond)); err != nil {
		return err
	}
	return errorOf(s.delayed.Next(ctx))
}

func (s *limitSite) runJobs(ctx context.Context) error {
	return holdEightJobs(ctx, s.neighbour, "b.workers", "b.jobs")
}

// holdEightJobs does what eight handlers do: it holds eight jobs at once, and acknowledges them out of order.
func holdEightJobs(ctx context.Context, c *client.Client, group, topic string) error {
	jobs := make([]*client.Delivery, 8)
	set := c.NewPublishSet()
	for range jobs {
		set.Add(ctx, topic, limitRecord)
	}
	if err := set.Wait(ctx); err != nil {
		return err
	}

	member, err := c.OpenConsumer(ctx, group, client.ConsumeOptions{Window: len(jobs)})
	if err != nil {
		return err
	}
	defer member.Close()

	for i := range jobs {
		if jobs[i], err = member.Next(ctx); err != nil {
			return fmt.Errorf("with %d jobs at once: %w", i, err)
		}
	}

	for _, job := range slices.Backward(jobs) {
		if err := job.AckSync(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *limitSite) createAndRemoveTopic(ctx context.Context) error {
	if _, err := s.neighbour.Topics().Create(ctx, "b.new", client.TopicSpec{}); err != nil {
		return err
	}
	return s.neighbour.Topics().Delete(ctx, "b.new")
}

func (s *limitSite) changePolicy(ctx context.Context) error {
	old, err := clientadmin.New(s.admin).Policy().Get(ctx)
	if err != nil {
		return err
	}

	change := clientadmin.PolicyChange{Document: []byte(string(old.Document) + "#\n"), Expect: old.Version}
	return errorOf(clientadmin.New(s.admin).Policy().Apply(ctx, change))
}

func (s *limitSite) revoke(ctx context.Context) error {
	s.revoked++
	entry := clientadmin.Revocation{Identity: numberedIdentity("thief", s.revoked)}
	return errorOf(clientadmin.New(s.admin).Revocations().Add(ctx, entry, clientadmin.RevokeOptions{}))
}

func numberedIdentity(name string, i int) string {
	return fmt.Sprintf("spiffe://test.example/client/%s-%d", name, i)
}
