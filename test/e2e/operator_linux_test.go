package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// startCluster returns the cluster that the runbooks assume: that of docs/operations/cluster.md, on the first three
// hosts. Further hosts have only the package. edits are pairs of a text in the page's commands and its replacement.
func (m *machines) startCluster(edits ...string) *machines {
	m.startByPage(strings.NewReplacer(edits...).Replace)
	for _, host := range m.hosts[3:] {
		host.sh("apt-get install -y ./waxwing_*.deb")
	}
	return m
}

// sectionOf returns the commands of a page between a heading and the next one. Without a heading, it returns all.
func sectionOf(t *testing.T, page, heading string) (lines []string) {
	t.Helper()
	content, err := os.ReadFile("../../" + page)
	if err != nil {
		t.Fatal(err)
	}

	text := strings.ReplaceAll(string(content), "\\\n", "") // a backslash continues a command
	if heading != "" {
		_, text, _ = strings.Cut(text, "# "+heading+"\n")
		text, _, _ = strings.Cut(text, "\n##")
	}

	for _, block := range codeBlocks(text) {
		if !block.excused {
			lines = append(lines, block.script()...)
		}
	}

	if len(lines) == 0 {
		t.Fatalf("%s has no commands under the heading %q", page, heading)
	}
	return lines
}

// follow runs the commands of a section, and returns the output of each. placeholders are pairs of a text and its
// replacement.
func (m *machines) follow(page, heading string, placeholders ...string) (outputs []string) {
	m.t.Helper()
	for _, line := range sectionOf(m.t, page, heading) {
		outputs = append(outputs, m.operate(strings.NewReplacer(placeholders...).Replace(line)))
	}
	return outputs
}

// operateOn runs lines that a page shows for n1 and node-1, for some hosts in turn.
func (m *machines) operateOn(hosts []*machine, lines []string) {
	m.t.Helper()
	for _, host := range hosts {
		id := "node-" + m.find(`\d+`, host.name)
		for _, line := range lines {
			m.operate(strings.NewReplacer("n1.example.org", host.name, "node-1", id).Replace(line))
		}
	}
}

// operate runs a line of a page on the admin's machine, and returns all that it prints. The line must succeed at once,
// unless its comment tells the reader to repeat it. What it exports or unsets stays so.
func (m *machines) operate(line string) string {
	m.t.Helper()
	run := m.admin.sh
	if strings.Contains(line, "# repeat ") {
		run = m.admin.await
	}

	began := time.Now()
	out := run("exec 2>&1; " + line)
	m.t.Logf("$ %s (%v)\n%.2000s", line, time.Since(began).Round(time.Millisecond), out)

	if strings.HasPrefix(line, "export ") || strings.HasPrefix(line, "unset ") {
		m.admin.prelude += line + "\n"
	}
	return out
}

// find returns the last group of a pattern in the output of a command, or the whole match.
func (m *machines) find(pattern, out string) string {
	m.t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(out)
	if match == nil {
		m.t.Fatalf("%s is not in\n%s", pattern, out)
	}
	return match[len(match)-1]
}

// status waits until the admin gets a status that meets a condition.
func (m *machines) status(what string, is func(*admin.ClusterInfo) bool) (info *admin.ClusterInfo) {
	m.t.Helper()
	poll.Until(m.t, what, 250*time.Millisecond, 3*time.Minute, func() error {
		out, err := m.admin.try("waxwing cluster status -o json")
		if err != nil {
			return err
		}

		info = new(admin.ClusterInfo)
		m.check(json.Unmarshal([]byte(out), info))
		if !is(info) {
			return fmt.Errorf("the status is %s", out)
		}
		return nil
	})
	return info
}

// awaitVoters waits until a number of nodes vote and answer.
func (m *machines) awaitVoters(want int) *admin.ClusterInfo {
	m.t.Helper()
	return m.status(fmt.Sprint(want, " voters"), func(c *admin.ClusterInfo) bool { return voters(c) == want })
}

// allowAll gives every client the rights of the admin.
func (m *machines) allowAll() {
	m.t.Helper()
	m.admin.sh(`sed -i 's,client/admin$,client/*,' cluster/admin/policy.yaml
		waxwing policy apply -f cluster/admin/policy.yaml -y`)
}

// enrol gets a certificate with a token of the admin. Its folder is called like the identity.
func (m *machines) enrol(name string) client.Options {
	m.t.Helper()
	m.admin.sh(fmt.Sprintf(`waxwing cert enroll --dir %s --token "$(waxwing token create --identity %[1]s)"`, name))
	return m.options(name)
}

// options returns those of a client in the test's process. It knows the first three hosts, and has the files tls.crt,
// tls.key and roots.crt in a folder.
func (m *machines) options(dir string) client.Options {
	return client.Options{
		Servers:        []string{"n1.example.org:7420", "n2.example.org:7420", "n3.example.org:7420"},
		CertFile:       m.path(dir + "/tls.crt"),
		KeyFile:        m.path(dir + "/tls.key"),
		CAFile:         m.path(dir + "/roots.crt"),
		Dialer:         m.dialContext,
		DialTimeout:    time.Minute,
		RequestTimeout: -1,
	}
}

// dial connects a client until the test ends. It tries again, because an election may be in progress.
func (m *machines) dial(o client.Options) (c *client.Client) {
	m.t.Helper()
	poll.Until(m.t, "a connection", 250*time.Millisecond, 3*time.Minute, func() (err error) {
		c, err = processtest.TryDial(m.t, o)
		return err
	})
	return c
}

const (
	backupPage = "docs/operations/backup.md"
	bucketDir  = "/run/share/bucket"
	bucketURL  = "file://" + bucketDir
)

// setUpArchive mounts one folder at /run/share on all machines, and follows the page to let some hosts archive to
// bucketURL. It leaves archive.key and archive.yaml in the admin's folder.
func (m *machines) setUpArchive(hosts ...*machine) {
	m.t.Helper()
	m.admin.sh("mkdir -m 777 share")
	for _, machine := range append([]*machine{m.admin}, m.hosts...) {
		machine.sh("mkdir /run/share; mount --bind share /run/share")
	}

	lines := sectionOf(m.t, backupPage, "Set up the archive")
	recipient := m.find(`age1\w+`, m.operate(lines[0]))
	settings := blockWith(m.t, backupPage, "recipients:").text
	settings = strings.NewReplacer("s3://bucket/prefix", bucketURL, "age1...", recipient).Replace(settings)
	m.check(os.WriteFile(m.path("archive.yaml"), []byte(settings), 0o600))

	m.operateOn(hosts, lines[1:])
}

// awaitArchive waits until the archive can restore all that was acknowledged before the call.
func (m *machines) awaitArchive() *admin.ClusterInfo {
	m.t.Helper()
	applied := m.lastApplied()
	return m.status("the archive to catch up", func(c *admin.ClusterInfo) bool {
		return c.Archive() != nil && c.Archive().Restorable >= applied
	})
}

// lastApplied returns the index of the last entry that any node has applied.
func (m *machines) lastApplied() (index uint64) {
	m.t.Helper()
	info := m.status("the leader's answer", func(c *admin.ClusterInfo) bool { return role(c, c.Leader) == "leader" })
	for _, member := range info.Members {
		index = max(index, member.Applied)
	}
	return index
}
