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

	"github.com/waxwing-mq/waxwing/test/harness/lane"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// kgoExcluded are the tests of franz-go that cannot pass, and why. Those for SASL and share groups skip
// themselves. Those for KIP-848 are skipped by name, because they would fall back to classic groups.
var kgoExcluded = map[string]string{
	"TestIssue769":     "it sets a dialer of its own, which kgo refuses together with TLS",
	"TestConsumeRegex": "it needs the topic __consumer_offsets",
	"TestPooling":      "it needs compressed answers to Fetch",

	"TestConsumeMaxDecompressBatchBytes":         "it needs compressed answers to Fetch, and a record of 3 MiB",
	"TestIssueFetchLargerThanBrokerMaxReadBytes": "it raises max.message.bytes beyond the limit of the brokers",
}

// kgoShort are the tests for lane 2. They use a broker, take little time, and have no short time limit.
var kgoShort = []string{"TestPing", "TestClient_ProduceLargeMessages", "TestAddRemovePartitions", "TestGroupSimple",
	"TestIssue865"}

// TestKgo runs the tests of franz-go's package kgo against three nodes: a selection in lane 2, all in lane 3.
func TestKgo(t *testing.T) {
	lane.Slow(t)
	const kgo = "github.com/twmb/franz-go/pkg/kgo"
	binary := filepath.Join(t.TempDir(), "kgo.test")
	processtest.Go(t, nil, "test", "-c", "-ldflags=-s -w", "-o", binary, kgo)
	cluster := processtest.Start(t, processtest.Options{Nodes: 3, Kafka: true, Binary: processtest.Build(t)})
	files := cluster.ClientFiles("kgo")

	suite := exec.CommandContext(beforeTimeout(t), binary, "-test.v", "-test.parallel=4",
		"-test.skip="+anyOf(slices.Collect(maps.Keys(kgoExcluded)))+"|^Test848Regex|././^848$",
		"-test.run="+lane.Pick("", anyOf(kgoShort), ""))
	suite.Dir = processtest.Go(t, nil, "list", "-f", "{{.Dir}}", kgo)
	suite.Env = append(os.Environ(), "KGO_SEEDS="+strings.Join(cluster.KafkaAddresses(), ","), "KGO_LOG_LEVEL=none",
		fmt.Sprintf("KGO_TEST_TLS=ca:%s,cert:%s,key:%s", files.CA, files.Cert, files.Key))
	out, err := suite.CombinedOutput()
	t.Logf("%s", regexp.MustCompile(`(?m)^(=== |.*: deleting (topic|group) ).*\n`).ReplaceAll(out, nil))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range kgoShort {
		if !strings.Contains(string(out), "--- PASS: "+name+" ") {
			t.Errorf("%s did not run", name)
		}
	}
}

func anyOf(names []string) string { return "^(" + strings.Join(names, "|") + ")$" }
