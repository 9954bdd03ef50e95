package e2e

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// testedCommands says which test runs which commands of the documentation. A block that no test can run has a comment
// above it: `<!-- not tested: REASON -->`.
var testedCommands = []struct {
	page, lines string // lines is a regular expression
	by          string
}{
	{"README.md", `^go (run ./cmd/waxwing demo|test ./...)`, "make check"},
	{"README.md", `^go install ./cmd/waxwing`, "make static"},
	{"README.md", `^\$ `, "TestReadmeUses"},
	{"README.md", `^(waxwing|go mod) `, "TestReadmeWorker"},
	{"docs/guides/getting-started.md", `^\$ `, "TestTutorial"},
	{"docs/operations/backup.md", `^waxwing `, "TestReadmeCommands"},
	{"docs/operations/backup.md", `^\$ `, "TestArchivePage and TestStandbyPage"},
	{"docs/runbooks/nodes.md", `^\$ `, "TestNodesPage"},
	{"docs/runbooks/disaster-recovery.md", `^\$ `, "TestLostMajorityPage and TestLostRegionPage"},
	{"docs/runbooks/divergence.md", `^\$ `, "TestDivergencePage"},
	{"docs/runbooks/deleted-topic.md", `^\$ `, "TestDeletedTopicPage"},
	{"docs/runbooks/archive.md", `^\$ `, "TestArchiveRunbook"},
	{"docs/operations/cluster.md", `^\$ `, "TestClusterPage"},
	{"docs/operations/several-clusters.md", `^\$ `, "TestSeveralClustersPage"},
	{"docs/runbooks/no-admin.md", `^\$ `, "TestNoAdminPage"},
	{"docs/runbooks/clocks.md", `^\$ `, "TestClocksPage"},
	{"docs/guides/docker.md", `.`, ".ci/container and .ci/compose"},
	{"docs/guides/apply.md", `^\$ `, "TestApplyPage"},
	{"docs/operations/audit.md", `^waxwing audit verify `, "TestAuditFile"},
	{"docs/runbooks/bad-entry.md", `^\$ `, "TestBadEntryPage"},
	{"docs/runbooks/prerelease-data.md", `^\$ `, "TestDataOfBuildsBeforeTheFirstRelease"},
	{"docs/guides/web-ui.md", `^waxwing ui$`, "TestUI"},
	{"docs/reference/cli.md", `^\$ `, "TestDocumentedCommands"},
	{"docs/operations/certificates.md", `^\$ `, "TestCertificatePage"},
	{"docs/operations/vault.md", `^\$ `, "TestVaultPage"},
	{"docs/operations/enrollment.md", `^\$ `, "TestEnrolmentPage"},
	{oidcPage, `.`, "TestAJobOfGitHubPublishes and TestAJobOfGitLabPublishes"},
	{"docs/runbooks/change-root.md", `^\$ `, "TestRunbooks"},
	{"docs/runbooks/compromised-admin.md", `^\$ `, "TestRunbooks and TestAdminGetsBackIn"},
	{"docs/runbooks/stolen-issuing-key.md", `^\$ `, "TestRunbooks"},
	{"docs/operations/install.md", `^\$ `, "TestDebUnderSystemd in deploy/release"},
	{"docs/operations/kubernetes.md", `^\$ `, "TestChart in test/kubernetes"},
	{"docs/guides/http.md", `.`, "TestHTTPPage in package web"},
	{"docs/guides/tls.md", `^waxwing `, "TestDevPages"},
	{"docs/guides/compacted-topics.md", `^waxwing `, "TestDevPages"},
	{"docs/guides/work-queues.md", `^waxwing `, "TestDevPages"},
	{"docs/guides/records.md", `^waxwing `, "TestDevPages"},
	{"docs/guides/from-nats.md", `^waxwing `, "TestMigrationPages"},
	{"docs/guides/from-nats.md", ` examples/bridge `, "make bridge"},
	{"docs/guides/from-rabbitmq.md", `^waxwing `, "TestMigrationPages"},
	{"docs/guides/from-rabbitmq.md", ` examples/bridge `, "make bridge"},
	{"docs/guides/reading.md", `^waxwing `, "TestGuides"},
	{"docs/guides/requests.md", `^waxwing `, "TestGuides"},
	{"docs/guides/topics.md", `^waxwing `, "TestGuides"},
	{"docs/operations/tiering.md", `^waxwing topic `, "TestDevArchive"},
	{"docs/guides/policy.md", `^\$ waxwing `, "TestDevPages"},
}

// TestEveryCommandIsTested looks at each command of README.md and docs/.
func TestEveryCommandIsTested(t *testing.T) {
	pages, err := filepath.Glob("../../docs/*/*.md")
	if err != nil || len(pages) < 10 {
		t.Fatal(pages, err)
	}
	topPages, _ := filepath.Glob("../../docs/*.md")
	for _, file := range append(append(pages, topPages...), "../../README.md") {
		page := strings.TrimPrefix(filepath.ToSlash(file), "../../")
		for _, block := range blocksOf(t, page) {
			for _, line := range block.commands() {
				if !block.excused && !isTested(page, line) {
					t.Errorf("%s: no test runs %q. Add one to testedCommands, or say why not in a comment above the "+
						"block. If it is no command, start the block with ```text", page, line)
				}
			}
		}
	}
}

func isTested(page, line string) bool {
	for _, c := range testedCommands {
		if c.page == page && regexp.MustCompile(c.lines).MatchString(line) {
			return true
		}
	}
	return false
}
