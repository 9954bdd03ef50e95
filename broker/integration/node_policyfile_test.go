package integration

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// policyFiles is a cluster in which each node has a policy.file of its own.
type policyFiles struct {
	*brokertest.Cluster
	t       *testing.T
	dir     string
	version format.ClusterVersion // the highest that a starting node supports

	mu       sync.Mutex
	dataDirs map[string]string // by node; guarded by mu while nodes start
}

func withPolicyFiles(t *testing.T, version format.ClusterVersion, test func(*policyFiles)) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		f := &policyFiles{t: t, dir: t.TempDir(), version: version, dataDirs: map[string]string{}}
		f.Cluster = brokertest.NewCluster(t, brokertest.Options{Nodes: 3, Memory: true, Change: func(o *node.Options) {
			o.PolicyFile = filepath.Join(f.dir, o.ID)
			f.mu.Lock()
			defer f.mu.Unlock()
			f.dataDirs[o.ID] = o.DataDir
			*brokertest.Field[format.ClusterVersion](o.Peers, "versionMax") = f.version
		}})

		for _, id := range f.IDs {
			f.write(id, brokertest.Policy)
		}
		f.Start(f.IDs...)
		test(f)
	})
}

// policyCreating returns a policy that differs from others by one topic.
func policyCreating(name string) string { return brokertest.Policy + "  - {topics: " + name + "}\n" }

func (f *policyFiles) write(id, document string) {
	noError(f.t, os.WriteFile(filepath.Join(f.dir, id), []byte(document), 0o600))
}

func (f *policyFiles) restart(id string) {
	f.Stop(id)
	f.Start(id)
}

func (f *policyFiles) reload(id, document string) {
	f.write(id, document)
	noError(f.t, f.Nodes[id].Reload())
}

// want checks the policy in force at a node, and a text in the node's problem. "" stands for no problem.
func (f *policyFiles) want(id, document, problem string) {
	f.t.Helper()
	time.Sleep(11 * time.Second)

	replica := f.Nodes[id].Replica
	if got := string(replica.View().Policy().Document); got != document {
		f.t.Fatalf("%s has the policy %s, want %s", id, got, document)
	}
	for _, m := range replica.Members(f.t.Context()).Members {
		if got := m.PolicyWarning; m.ID == id && (problem == "" && got != "" || !strings.Contains(got, problem)) {
			f.t.Fatalf("%s has the problem %q, want %q", id, got, problem)
		}
	}
}

func TestEditedPolicyFileTakesEffect(t *testing.T) {
	withPolicyFiles(t, 4, func(f *policyFiles) {
		followers := f.Followers()
		edited, other := followers[0].ID, followers[1].ID

		f.write(edited, policyCreating("a"))
		f.restart(edited)
		if got := f.Nodes[edited].PolicyVersion(); got != 2 {
			f.t.Fatalf("the node begins to serve with policy version %d, want 2", got)
		}
		f.want(edited, policyCreating("a"), "")

		f.write(edited, policyCreating("b"))
		f.want(edited, policyCreating("a"), "SIGHUP")
		f.reload(edited, policyCreating("b"))
		f.want(edited, policyCreating("b"), "")

		// An unchanged file undoes nothing, and neither does an edit of an outdated one.
		f.restart(other)
		f.want(other, policyCreating("b"), "")
		f.reload(other, policyCreating("c"))
		f.want(other, policyCreating("b"), "waxwing policy apply")
		f.reload(other, policyCreating("b"))
		f.reload(other, policyCreating("c"))
		f.want(other, policyCreating("c"), "")

		f.Nodes[other].SetPolicy(f.t, policyCreating("applied"))
		f.write(other, policyCreating("d"))
		f.restart(other)
		f.want(other, policyCreating("applied"), "waxwing policy apply")
	})
}

// A restore leaves a data folder without the hash of the file.
func TestEditedPolicyFileIsReportedWithoutItsEarlierHash(t *testing.T) {
	withPolicyFiles(t, 4, func(f *policyFiles) {
		f.reload("n1", policyCreating("a"))
		f.Stop("n1")
		noError(f.t, os.Remove(filepath.Join(f.dataDirs["n1"], "policy-file.sha256")))

		f.write("n1", policyCreating("b"))
		f.Start("n1")
		f.want("n1", policyCreating("a"), "waxwing policy apply")
	})
}

func TestEditedPolicyFileMustPassTheChecksOfApply(t *testing.T) {
	withPolicyFiles(t, 4, func(f *policyFiles) {
		for cause, document := range map[string]string{
			"unknown":    brokertest.Policy + "unknown: 1",
			"tests fail": brokertest.Policy + "tests: [{identity: 'cn:a', can: [admin]}]",
			"'admin'":    "roles: {}",
			"tiered":     brokertest.Policy + "  - {topics: a, tiered: true}",
			"domain":     strings.ReplaceAll(brokertest.Policy, "test.example", "other.example") + oidcOfAnotherDomain,
		} {
			f.write("n1", document)
			f.restart("n1")
			f.want("n1", brokertest.Policy, cause)
		}

		f.reload("n1", policyCreating("a"))
		f.want("n1", policyCreating("a"), "")
	})
}

const oidcOfAnotherDomain = `oidc:
  - {issuer: "https://issuer.example", audience: mq, claims: {sub: [a]}, identity: "spiffe://other.example/ci/job"}`

func TestPolicyFileEditFromBeforeTheUpgradeIsNotApplied(t *testing.T) {
	withPolicyFiles(t, 3, func(f *policyFiles) {
		f.reload("n1", policyCreating("ignored"))
		f.version = 4
		for _, id := range f.IDs {
			f.restart(id)
		}
		f.want("n1", brokertest.Policy, "waxwing policy apply")

		noError(f.t, admin.New(f.Native("admin")).Cluster().FinalizeUpgrade(f.t.Context(), 4))
		f.restart("n1")
		f.want("n1", brokertest.Policy, "waxwing policy apply")
		f.reload("n1", policyCreating("ignored-and-more"))
		f.want("n1", brokertest.Policy, "waxwing policy apply")

		f.reload("n2", policyCreating("new"))
		f.want("n2", policyCreating("new"), "")
	})
}
