package clients

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// kgoExcluded are the tests of franz-go that cannot pass, and why. Those for SASL and share groups skip
// themselves.
var kgoExcluded = map[string]string{
	"TestIssue769":               "it sets a dialer of its own, which kgo refuses together with TLS",
	"TestConsumeRegex":           "it needs the topic __consumer_offsets",
	"Test848RegexBrokerResolves": "it needs the topic __consumer_offsets",
	"TestPooling":                "it needs compressed answers to Fetch",

	"TestConsumeMaxDecompressBatchBytes":         "it needs compressed answers to Fetch, and a record of 3 MiB",
	"TestIssueFetchLargerThanBrokerMaxReadBytes": "it raises max.message.bytes beyond the limit of the brokers",
}

// kgoShort are the tests for the full suite. They use a broker, take little time, and have no short time limit.
var kgoShort = []string{"TestPing", "TestClient_ProduceLargeMessages", "TestAddRemovePartitions", "TestGroupSimple",
	"TestIssue865"}

// kgoChains selects the tests that pass records through a chain of groups. Those with "848" in their names
// use the consumer protocol. All subtests must run: one that is left out keeps a slot for which the others wait.
const kgoChains = "^Test(GroupETL|TxnEtl)$"

// TestKgo runs the tests of franz-go's package kgo against three nodes: a selection in the full suite, all in the
// nightly suite.
func TestKgo(t *testing.T) {
	suite.Need(t, suite.Full)
	const kgo = "github.com/twmb/franz-go/pkg/kgo"
	binary := filepath.Join(t.TempDir(), "kgo.test")
	processtest.Go(t, nil, "test", "-c", "-ldflags=-s -w", "-o", binary, kgo)
	cluster := processtest.Start(t, processtest.Options{Nodes: 3, Kafka: true, Binary: processtest.Build(t)})
	files := cluster.ClientFiles("kgo")
	dir := processtest.Go(t, nil, "list", "-f", "{{.Dir}}", kgo)

	runTests := func(t *testing.T, args ...string) *exec.Cmd {
		c := exec.CommandContext(beforeTimeout(t), binary, append(args, "-test.v", "-test.parallel=4")...)
		c.Dir = dir
		c.Env = append(os.Environ(), "KGO_SEEDS="+strings.Join(cluster.KafkaAddresses(), ","), "KGO_LOG_LEVEL=none",
			fmt.Sprintf("KGO_TEST_TLS=ca:%s,cert:%s,key:%s", files.CA, files.Cert, files.Key))
		return c
	}

	t.Run("general", func(t *testing.T) {
		skipped := anyOf(slices.Collect(maps.Keys(kgoExcluded))) + "|" + kgoChains
		wantPassed(t, runTests(t, "-test.skip="+skipped, "-test.run="+suite.Pick("", anyOf(kgoShort), "")), kgoShort...)
	})

	t.Run("chains", func(t *testing.T) {
		chains := runTests(t, "-test.run="+kgoChains)
		chains.Env = append(chains.Env, "KGO_LOG_LEVEL=info")
		if suite.Current() < suite.Nightly {
			chains.Env = append(chains.Env, "KGO_TEST_RECORDS=2000")
		}

		names := []string{"TestGroupETL/range/848", "TestGroupETL/sticky/848", "TestGroupETL/sticky/848/static",
			"TestTxnEtl/range/848", "TestTxnEtl/sticky/848", "TestTxnEtl/sticky/848/static"}
		out := wantPassed(t, chains, names...)

		const groupsPerChain = 3
		if got, want := countConsumerProtocolGroups(out), groupsPerChain*len(names); got != want {
			t.Errorf("%d groups used only the consumer protocol, want %d", got, want)
		}
		if strings.Contains(out, "skipping validation") {
			t.Error("a commit was refused as stale, so franz-go did not check the records")
		}
	})
}

// countConsumerProtocolGroups counts the groups in a log of franz-go in which no member was classic, or fell back.
func countConsumerProtocolGroups(log string) int {
	groups := map[string]bool{}
	for _, line := range regexp.MustCompile(`the next-gen group lifecycle; group: (\w+)`).FindAllStringSubmatch(log, -1) {
		if !strings.Contains(log, "the group lifecycle; group: "+line[1]) {
			groups[line[1]] = true
		}
	}

	return len(groups)
}

// wantPassed runs tests of franz-go and returns their output. None may fail, and the named ones may not be skipped.
func wantPassed(t *testing.T, tests *exec.Cmd, names ...string) string {
	out, err := tests.CombinedOutput()
	t.Logf("%s", regexp.MustCompile(`(?m)^(=== |.*\[INFO\] |.*: deleting (topic|group) ).*\n`).ReplaceAll(out, nil))
	if err != nil {
		t.Fatal(err)
	}

	text := string(out)
	for _, name := range names {
		if !strings.Contains(text, "--- PASS: "+name+" ") {
			t.Errorf("%s did not run", name)
		}
	}
	return text
}

func anyOf(names []string) string { return "^(" + strings.Join(names, "|") + ")$" }
