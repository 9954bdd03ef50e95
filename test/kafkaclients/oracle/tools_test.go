package oracle

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/apachekafka"
)

// The classes behind kafka-consumer-groups.sh and kafka-groups.sh.
const (
	consumerGroupsTool = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand"
	groupsTool         = "org.apache.kafka.tools.GroupsCommand"
)

// toolSteps call Kafka's tools for a group with the consumer protocol, next to a classic one.
var toolSteps = []struct {
	before     []string // steps as in a script
	tool, args string
	want       string // a regular expression for the output, with one space between words
}{
	{before: []string{"c create", "n produce count=3", "a beat instance=i", "a beat", "a store offset=1",
		"OffsetCommit classic {'Group':'$old', 'Topics':[{'Topic':'$t', 'Partitions':[{}]}]}"},
		tool: groupsTool, args: "--list", want: `tools-g Consumer consumer`},
	{tool: consumerGroupsTool, args: "--list --type consumer --state stable", want: `tools-g Consumer Stable`},
	{tool: consumerGroupsTool, args: "--describe --group tools-g --group tools-old",
		want: `tools-g tools-t 0 1 3 2 a \S+ test .*tools-old tools-t 0 0 3 3 - - -`},
	{before: []string{"b beat"},
		tool: consumerGroupsTool, args: "--describe --group tools-g --members --verbose",
		want: `tools-g a i~ \S+ test 2 \d+ tools-t:0,1 \d+ tools-t:[01] `},
	{tool: consumerGroupsTool, args: "--describe --group tools-g --state --verbose",
		want: `range Reconciling \d+ \d+ 2 `},
	{before: []string{"a beat epoch=-1", "b beat epoch=-1"},
		tool: consumerGroupsTool, args: "--reset-offsets --group tools-g --all-topics --to-latest --execute",
		want: `tools-g tools-t 0 3 `},
	{before: []string{"c offsets => Offset=3"},
		tool: consumerGroupsTool, args: "--delete --group tools-g", want: `was successful`},
}

// runTools takes toolSteps with one broker.
func (c *comparison) runTools(t *testing.T, b *broker) {
	classpath, err := apachekafka.Classpath(t.Context(), apachekafka.POM)
	must(t, err)
	keystore, err := apachekafka.Keystore(b.files)
	must(t, err)

	config := filepath.Join(t.TempDir(), "client.properties")
	must(t, os.WriteFile(config, fmt.Appendf(nil, `security.protocol=SSL
ssl.keystore.type=PEM
ssl.keystore.location=%s
ssl.truststore.type=PEM
ssl.truststore.location=%s
`, keystore, b.files.CA), 0o600))

	s := newSide(t, b, c.versions, versionLast, "tools-")
	for _, step := range toolSteps {
		for _, line := range step.before {
			s.expect(line)
		}

		args := slices.Concat(apachekafka.QuickJVM, []string{"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
			"-cp", classpath, step.tool, "--bootstrap-server", b.address, "--command-config", config},
			strings.Fields(step.args))
		if step.tool == consumerGroupsTool {
			args = append(args, "--timeout", "120000") // Its default is too short for a JVM on a busy machine.
		}

		out, err := exec.CommandContext(t.Context(), "java", args...).CombinedOutput()

		words := strings.Join(strings.Fields(string(out)), " ") + " "
		if err != nil || !regexp.MustCompile(step.want).MatchString(words) {
			t.Errorf("%s: want %s; got the error %v and\n%s", step.args, step.want, err, out)
		}
	}

	s.expect("c consumers => GROUP_ID_NOT_FOUND")
}
