package e2e

import (
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/wallclock"
)

var lifeStages = flag.String("life", "", "run the stages of TestClusterLife that match this regular expression")

const (
	sharedName = "brokers.example.org"

	// lifeTTL is the lifetime of all certificates, so that each stage meets renewals and expiries.
	lifeTTL = "45s"
)

// TestClusterLife follows the pages through the life of one cluster, while workers in three languages publish and
// consume. The workers know only sharedName. It points at the first three hosts until the restore, even when those are
// gone. In the pages' commands, the test changes names and lifetimes, and stands in for chrony.
func TestClusterLife(t *testing.T) {
	if *lifeStages == "" {
		t.Skip("`make life` runs it")
	}

	type stage struct {
		name string
		run  func(*life)
	}
	stages := []stage{
		{"grow", (*life).grow},
		{"replace", (*life).replaceFirstHosts},
		{"root", (*life).changeRoot},
		{"leader-ahead", func(l *life) { l.misleadLeader(2 * time.Hour) }},
		{"leader-behind", func(l *life) { l.misleadLeader(-2 * time.Hour) }},
		{"all-ahead", (*life).bootAllAhead},
		{"all-behind", (*life).setAllBehind},
		{"restore", (*life).restore},
		{"renewal", (*life).outliveCertificates},
	}

	selected, err := regexp.Compile(*lifeStages)
	if err != nil {
		t.Fatal(err)
	}
	stages = slices.DeleteFunc(stages, func(s stage) bool { return !selected.MatchString(s.name) })
	if len(stages) == 0 {
		t.Fatalf("no stage matches %q", selected)
	}

	l := beginLife(t)
	for _, stage := range stages {
		began := time.Now()
		t.Logf("stage %s begins at %s", stage.name, began.Format(time.TimeOnly))

		stage.run(l)
		l.awaitHealth()
		t.Logf("stage %s took %v", stage.name, time.Since(began).Round(time.Second))
	}

	l.workers.wantNothingLost()
}

// life is the state of the cluster between two stages. Host ni always runs node-i.
type life struct {
	*machines
	voters, standbys, unused []*machine

	clocks  map[*machine]*wallclock.Clock
	workers *lifeWorkers
}

func beginLife(t *testing.T) *life {
	const brokers = 10 // One more machine runs the workers.
	m := newMachinesOf(t, brokers+1, processtest.Build(t))
	l := &life{
		machines: m,
		voters:   slices.Clone(m.hosts[:3]),
		unused:   m.hosts[3:brokers],
		clocks:   map[*machine]*wallclock.Clock{},
	}
	for _, host := range m.hosts[:brokers] {
		l.clocks[host] = wallclock.New(t)
		host.sh("install " + l.clocks[host].Program(m.program) + " /usr/local/bin/waxwing")
	}

	languages := append(clients.Foreign(t), clients.Go(t)) // This may take longer than a certificate lasts.

	l.point(sharedName, l.voters...)
	l.startCluster("cluster init", "cluster init --shared-name "+sharedName+" --ttl "+lifeTTL+" --admin-ttl "+lifeTTL)
	l.takePKIOffline()

	l.workers = startLifeWorkers(m.hosts[brokers], languages)
	l.setUpArchive(l.voters...)
	l.awaitHealth()
	return l
}

func (l *life) nodes() []*machine { return slices.Concat(l.voters, l.standbys) }

func (l *life) idOf(host *machine) string { return "node-" + l.find(`\d+`, host.name) }

// as returns the replacements that turn a page's commands for host n into those for another host.
func (l *life) as(n int, host *machine) []string {
	return []string{fmt.Sprintf("n%d.example.org", n), host.name, fmt.Sprint("node-", n), l.idOf(host)}
}

func (l *life) nextHost() *machine {
	host := l.unused[0]
	l.unused = l.unused[1:]
	return host
}

func (l *life) bringPKIBack()   { l.admin.sh("mv offline cluster/pki") }
func (l *life) takePKIOffline() { l.admin.sh("mv cluster/pki offline; rm -rf cluster/hosts") }

// awaitHealth waits until the workers work, and the cluster has the expected members and no problem.
func (l *life) awaitHealth() {
	l.t.Helper()
	l.workers.awaitTraffic()

	want := fmt.Sprintf("^ok: %d voters;", len(l.voters))
	if len(l.standbys) > 0 {
		want = fmt.Sprintf("^ok: %d voters, %d standby;", len(l.voters), len(l.standbys))
	}
	l.find(want, l.admin.await("waxwing cluster status --check"))
}

// setUpHost runs lines that begin with cluster add-host.
func (l *life) setUpHost(host *machine, lines, replacements []string) {
	l.t.Helper()
	edit := strings.NewReplacer(replacements...).Replace

	l.bringPKIBack()
	for _, line := range lines {
		l.operate(edit(line))
	}
	l.takePKIOffline()
}

func (l *life) addVoter() {
	host := l.nextHost()
	l.setUpHost(host, sectionOf(l.t, nodesPage, "Add a voter"), l.as(4, host))
	l.voters = append(l.voters, host)
}

func (l *life) grow() {
	l.addVoter()
	l.addVoter()

	standby := l.nextHost()
	l.setUpHost(standby, sectionOf(l.t, nodesPage, "Add a standby"), l.as(5, standby))
	l.standbys = append(l.standbys, standby)
	standby.sh("test ! -e /etc/waxwing/tls/issuer.pem")
}

// replaceFirstHosts leaves no address that any client was given. The old ones stay silent, as hosts do that are off.
func (l *life) replaceFirstHosts() {
	for len(l.voters) < 6 {
		l.addVoter()
	}

	// An agent learns the voters only when it connects. A fast run would otherwise replace all hosts between two renewals.
	l.awaitExpiry(l.workers.certificates())

	for _, host := range l.hosts[:3] {
		l.follow(nodesPage, "Remove a node", l.as(1, host)...)
		l.voters = l.voters[1:]
		if code := host.exitCode(); code != 76 {
			l.t.Fatalf("%s has ended with code %d, want 76", host.name, code)
		}

		host.sh("ip link set eth0 down")
		l.awaitHealth()
	}
}

func (l *life) changeRoot() {
	const roots = "/etc/waxwing/tls/roots.crt"
	old := string(l.voters[0].file(roots))

	l.bringPKIBack()
	l.follow("docs/runbooks/change-root.md", "")
	l.takePKIOffline()

	for _, host := range l.nodes() {
		l.until(host.name+" to drop the old root", func() bool { return !strings.Contains(string(host.file(roots)), old) })
	}
}

// misleadLeader gives the leader a wrong clock. The others must renew the workers' certificates, and serve them.
func (l *life) misleadLeader(ahead time.Duration) {
	id := l.status("a leader", func(c *admin.ClusterInfo) bool { return c.Leader != "" }).Leader
	i := slices.IndexFunc(l.voters, func(host *machine) bool { return l.idOf(host) == id })
	l.clocks[l.voters[i]].Set(ahead)

	l.awaitSuccessors(l.workers.certificates())
	l.workers.awaitTraffic()
	l.t.Log(l.admin.await("waxwing cluster status | grep '^problem: node " + id + ":'"))

	l.setClocksRight()
}

// bootAllAhead starts all nodes 25 days ahead, until each voter has a certificate from that time. They restart with
// those certificates when the clocks are right again.
func (l *life) bootAllAhead() {
	const ahead = 25 * 24 * time.Hour
	l.onNodes("systemctl stop waxwing")
	l.setClocks(ahead)
	l.onNodes("systemctl start waxwing")

	for _, host := range l.voters {
		l.until(host.name+" to renew in the future", func() bool {
			return time.Until(l.certificateOf(host).end()) > ahead
		})
		host.await(isReady)
	}

	l.onNodes("systemctl stop waxwing")
	l.setClocks(0)
	l.onNodes("systemctl start waxwing")
}

// setAllBehind sets all nodes back to a time before their CA began, so nothing is renewed. That lasts until every
// certificate has expired.
func (l *life) setAllBehind() {
	l.setClocks(-2 * time.Hour)
	l.awaitExpiry(l.certificates())
	l.setClocksRight()
}

func (l *life) setClocks(ahead time.Duration) {
	for _, host := range l.nodes() {
		l.clocks[host].Set(ahead)
	}
}

// setClocksRight follows the page, with the test in the role of chrony.
func (l *life) setClocksRight() {
	l.setClocks(0)
	l.follow("docs/runbooks/clocks.md", "Correct the clock",
		append(l.as(1, l.voters[0]), "chronyc makestep", "true")...)
}

func (l *life) onNodes(script string) {
	for _, host := range l.nodes() {
		host.sh(script)
	}
}

// restore loses all hosts, and restores the archive on new ones.
func (l *life) restore() {
	// An acknowledged record that is not in the archive would be lost, so the publishers pause until the hosts are gone.
	l.workers.pause()
	l.awaitArchive()
	l.onNodes("ip link set eth0 down; systemctl kill -s KILL waxwing")
	l.workers.resume()

	first := l.nextHost()
	l.voters, l.standbys = []*machine{first}, nil
	write := sectionOf(l.t, nodesPage, "Prepare a host without a running cluster")
	copyAndChown := sectionOf(l.t, nodesPage, "Add a voter")[1:3]
	l.setUpHost(first, slices.Concat(write, copyAndChown), slices.Concat(l.as(6, first), l.as(4, first)))

	l.operate("export WAXWING_SERVER=" + first.name)
	l.follow(backupPage, "Restore the first node", append(l.as(1, first), "URL", bucketURL, " --before INDEX", "")...)
	l.point(sharedName, first)
	l.workers.awaitTraffic()

	fence := sectionOf(l.t, backupPage, "Add the other nodes")[0]
	l.operate(fence)
	l.follow(nodesPage, "Grow a single node", slices.Concat(l.as(1, first), l.as(2, l.unused[0]))...)
	first.await(isReady)
	l.addVoter()
	l.addVoter()
}

// outliveCertificates shows that the cluster goes on without an operator.
func (l *life) outliveCertificates() {
	all := l.certificates()
	l.awaitExpiry(all)
	l.admin.await("waxwing whoami") // Only a command renews the admin's certificate.

	for _, c := range all {
		l.until(c.file+" to be renewed", func() bool { return c.end().After(time.Now()) })
	}
}

// certificateFile is where a machine keeps a certificate.
type certificateFile struct {
	host *machine
	file string
}

func (c certificateFile) end() time.Time { return c.host.expiry(c.file) }

func (l *life) certificateOf(host *machine) certificateFile {
	return certificateFile{host, "/etc/waxwing/tls/" + l.idOf(host) + ".crt"}
}

// certificates returns those of the workers, the admin and the nodes.
func (l *life) certificates() []certificateFile {
	all := append(l.workers.certificates(), certificateFile{l.admin, l.path("cluster/admin/admin.crt")})
	for _, host := range l.nodes() {
		all = append(all, l.certificateOf(host))
	}
	return all
}

// ends returns when the certificates expire. It fails if one has the dates of a clock that was ahead.
func (l *life) ends(files []certificateFile) (ends []time.Time) {
	l.t.Helper()
	for _, c := range files {
		end := c.end()
		if time.Until(end) > time.Hour {
			l.t.Fatalf("%s on %s lasts until %v, want at most %s from now", c.file, c.host.name, end, lifeTTL)
		}
		ends = append(ends, end)
	}
	return ends
}

// awaitExpiry waits until the certificates that the files have now have expired.
func (l *life) awaitExpiry(files []certificateFile) {
	last := slices.MaxFunc(l.ends(files), time.Time.Compare)
	tick.Pause(l.t.Context(), time.Until(last)+time.Second)
}

// awaitSuccessors waits until each file has a later certificate.
func (l *life) awaitSuccessors(files []certificateFile) {
	for i, end := range l.ends(files) {
		l.until(files[i].file+" to be renewed", func() bool { return l.ends(files)[i].After(end) })
	}
}

func (l *life) until(what string, condition func() bool) {
	l.t.Helper()
	poll.Until(l.t, what, 250*time.Millisecond, 3*time.Minute, poll.True(condition))
}
