package e2e

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// Setups of confirmationCases.
const (
	plainJobs = "topic create $N; group create $N $N.g; pub $N job -n 20"
	queueJobs = "topic create $N --queue; group create $N $N.g; pub $N job -n 20"

	// Only $N.g still needs the jobs.
	sharedJobs = "topic create $N.other; topic create $N --queue; group create $N $N.g; group create $N $N.fast; " +
		"pub $N job -n 20; sub -g $N.fast -n 20"

	deadJobs = "topic create $N --queue; group create $N $N.g --max-deliver 1 --dead-letter $N.dead; " +
		"pub $N job -n 2; sub -g $N.g -n 2 --exec false"

	moreJobs = "pub $N job -n 30"
)

// confirmationCases has the commands that can delete or skip records. $N is a new name, and $F a file with manifest.
var confirmationCases = []struct {
	name, setup, command, manifest string

	meanwhile string // runs while the first question is open; the answer to that is yes, and to any other no
	questions int    // 0 runs the command without a terminal
	code      int
	says      string // a regular expression for the command's output

	check, shows string // a command that runs afterwards, and a regular expression for its output
}{
	// This case comes first, so that $S is its scheduled record.
	{name: "removal asks again for a record in place of a scheduled one",
		setup: "topic create $N; pub $N soon --delay 1h", command: "topic rm $N",
		meanwhile: "schedule cancel $S; pub $N job", questions: 2, code: cmdtest.ExitFailure,
		check: "topic show $N", shows: `\nrecords\s+1\n`},
	{name: "purge stops at the shown end", setup: plainJobs + "; pub $N later --delay 1h", command: "topic purge $N",
		meanwhile: "topic alter $N --partitions 2; " + moreJobs, questions: 1,
		says: `delete: 20\..*Scheduled records that stay: 1\.`, check: "topic show $N", shows: `\nrecords\s+30\n`},
	{name: "removal asks again for new records", setup: plainJobs, command: "topic rm $N", meanwhile: moreJobs,
		questions: 2, code: cmdtest.ExitFailure, says: `delete: 20\..*delete: 50\.`,
		check: "topic show $N", shows: `\nrecords\s+50\n`},
	{name: "removal asks again for scheduled records", setup: plainJobs, command: "topic rm $N",
		meanwhile: "pub $N later --delay 1h", questions: 2, code: cmdtest.ExitFailure,
		says: `Scheduled records to delete: 1\.`, check: "topic show $N", shows: `\nrecords\s+20\n`},
	{name: "short max_age asks again", setup: queueJobs, command: "topic alter $N --max-age 20s", meanwhile: moreJobs,
		questions: 2, code: cmdtest.ExitFailure, says: "up to 20 of 20.*up to 50 of 50",
		check: "topic show $N", shows: `max_age\s+unlimited`},
	{name: "removal of less goes ahead", setup: plainJobs, command: "topic rm $N", meanwhile: "topic purge $N -y",
		questions: 1, check: "topic create $N", shows: "Created topic $N "},
	{name: "lower limit asks again", setup: plainJobs, command: "topic alter $N --max-records 15", meanwhile: moreJobs,
		questions: 2, code: cmdtest.ExitFailure, says: "up to 5 of 20.*up to 35 of 50",
		check: "topic show $N", shows: `max_records\s+unlimited`},
	{name: "detach asks again", setup: sharedJobs, command: "topic detach $N $N.g", meanwhile: moreJobs,
		questions: 2, code: cmdtest.ExitFailure, says: "20 unfinished records.*50 unfinished records",
		check: "topic show $N", shows: `attached\s+$N.g `},
	{name: "group removal asks again", setup: sharedJobs, command: "group rm $N.g", meanwhile: moreJobs,
		questions: 2, code: cmdtest.ExitFailure, says: "20 unfinished records.*50 unfinished records",
		check: "topic show $N", shows: `attached\s+$N.g `},
	{name: "group removal spares a new group", setup: plainJobs, command: "group rm $N.g",
		meanwhile: "group rm $N.g -y; group create $N $N.g", questions: 2, code: cmdtest.ExitFailure,
		check: "group ls", shows: `$N.g\s`},
	{name: "leaving a queue asks again", setup: sharedJobs, command: "group alter $N.g --topic $N.other",
		meanwhile: moreJobs, questions: 2, code: cmdtest.ExitFailure, says: "20 unfinished records.*50 unfinished records",
		check: "topic show $N", shows: `attached\s+$N.g `},
	{name: "reset stops at the shown end", setup: queueJobs, command: "group reset $N.g --to latest",
		meanwhile: "topic alter $N --partitions 2; " + moreJobs, questions: 1,
		says: "skips up to 20 records.*queue $N deletes up to 20", check: "topic show $N", shows: "lag 30,"},
	{name: "reset to latest repeats nothing", setup: plainJobs, command: "group reset $N.g --to latest -o json",
		meanwhile: moreJobs + "; sub -g $N.g -n 40", questions: 1, says: `"to": 40,.*"again": 0,`,
		check: "group show $N.g -o json", shows: `"pending": 10,`},
	{name: "reset to latest leaves a partition that is past the end", setup: plainJobs,
		command: "group reset $N.g --to latest", questions: 1,
		meanwhile: moreJobs + "; sub -g $N.g -n 20; sub -g $N.g -n 1 --exec false; sub -g $N.g -n 9",
		check:     "group show $N.g -o json", shows: `"pending": 21,`},
	{name: "reset of a detached group names the queue", setup: queueJobs + "; topic detach $N $N.g -y",
		command: "group reset $N.g --to latest", questions: 1, meanwhile: "topic show $N",
		says: "queue $N deletes up to 20", check: "topic show $N", shows: `\nrecords\s+20\n`},
	{name: "reset names waiting replays", setup: deadJobs + "; dlq replay $N.g -y",
		command: "group reset $N.g --to latest", questions: 1, meanwhile: "topic show $N",
		says: "Replayed records that are still delivered: 2\\.", check: "topic show $N", shows: "lag 2,"},
	{name: "reset refuses a topic that has become a queue", setup: plainJobs, command: "group reset $N.g --to latest",
		meanwhile: "topic alter $N --queue -y", questions: 1, code: cmdtest.ExitFailure, says: "more than was confirmed",
		check: "topic show $N", shows: "lag 20,"},
	{name: "dead-letter purge spares later ones", setup: deadJobs, command: "dlq purge $N.g",
		meanwhile: "pub $N job; sub -g $N.g -n 1 --exec false", questions: 1, says: "Queues delete.*Purge 2 dead",
		check: "topic show $N", shows: "lag 0, 1 dead"},
	{name: "prune asks again", setup: "topic create $N; pub $N job -n 20", manifest: "topics: {}",
		command: "apply -f $F --prune --match $N", meanwhile: moreJobs, questions: 2, code: cmdtest.ExitFailure,
		says: `delete: 20\..*delete: 50\.`, check: "topic show $N", shows: `\nrecords\s+50\n`},
	{name: "prune of a group asks again", setup: sharedJobs, manifest: "groups: {}",
		command: "apply -f $F --prune --match $N.g", meanwhile: moreJobs, questions: 2, code: cmdtest.ExitFailure,
		check: "topic show $N", shows: `attached\s+$N.g `},

	{name: "script lowers max_age", setup: queueJobs, command: "topic alter $N --max-age 1s", code: cmdtest.ExitUsage,
		says: "up to 20 of 20.*use -y", check: "topic show $N", shows: `max_age\s+unlimited`},
	{name: "script applies a lower max_age", setup: queueJobs, manifest: "topics: {$N: {queue: true, max_age: 1s}}",
		command: "apply -f $F", code: cmdtest.ExitUsage, check: "topic show $N", shows: `max_age\s+unlimited`},
	{name: "script makes a queue of consumed records", setup: plainJobs + "; sub -g $N.g -n 5",
		command: "topic alter $N --queue", code: cmdtest.ExitUsage, says: "up to 5 records",
		check: "topic show $N -o json", shows: `"queue": false`},
	{name: "script leaves a queue", setup: sharedJobs, command: "group alter $N.g --topic $N.other",
		code: cmdtest.ExitUsage, check: "topic show $N", shows: `attached\s+$N.g `},
	{name: "script applies other topics", setup: sharedJobs, manifest: "groups: {$N.g: {topics: [$N.other]}}",
		command: "apply -f $F", code: cmdtest.ExitUsage, check: "topic show $N", shows: `attached\s+$N.g `},
	{name: "script takes two groups from a queue", setup: sharedJobs + "; group create $N $N.slow",
		manifest: "groups: {$N.g: {topics: [$N.other]}, $N.slow: {topics: [$N.other]}}", command: "apply -f $F",
		code: cmdtest.ExitUsage, says: "Together with.*Make 2 changes", check: "topic show $N", shows: `attached\s+$N.g `},
	{name: "script drops dead letters", setup: deadJobs, command: "group alter $N.g --dead-letter $N.new",
		code: cmdtest.ExitUsage, check: "topic show $N", shows: "2 dead"},

	{name: "script sets a limit that deletes nothing", setup: queueJobs, command: "topic alter $N --max-age 1d",
		check: "topic show $N", shows: `max_age\s+(1d|24h)`},
	{name: "script makes a queue that deletes nothing", setup: plainJobs, command: "topic alter $N --queue",
		check: "topic show $N", shows: "lag 20,"},
	{name: "script leaves a queue that keeps the jobs", setup: queueJobs + "; topic create $N.other",
		command: "group alter $N.g --topic $N.other", check: "topic show $N", shows: "no group is attached"},
}

func TestCommandsDoNoMoreThanWasConfirmed(t *testing.T) {
	suite.Need(t, suite.Check)
	p := newBrokerProcess(t)
	p.start()

	for i, c := range confirmationCases {
		t.Run(c.name, func(t *testing.T) {
			expand := strings.NewReplacer("$N", fmt.Sprint("case", i), "$F", p.path("manifest.yaml")).Replace
			p.write("manifest.yaml", []byte(expand(c.manifest)))

			run := func(commands string) string {
				var out strings.Builder
				for command := range strings.SplitSeq(expand(commands), ";") {
					if code := p.runAsAdmin(command+" -q", nil, &out); code != cmdtest.ExitOK {
						t.Errorf("%s: got exit code %d\n%s", command, code, &out)
					}
				}
				return out.String()
			}
			run(c.setup)
			scheduled, _, _ := strings.Cut(run("schedule ls"), "\t")

			keyboard, terminal := openTerminal(t)
			var input io.Reader = terminal
			if c.questions == 0 {
				input = strings.NewReader("")
			}

			questions := 0
			screen := &watchedScreen{onQuestion: func() {
				questions++
				answer := "n"
				if questions == 1 {
					run(strings.ReplaceAll(c.meanwhile, "$S", scheduled))
					answer = "y"
				}
				fmt.Fprintln(keyboard, answer)
			}}

			code := p.runAsAdmin(expand(c.command), input, screen)
			says := regexp.MustCompile("(?s)" + expand(c.says))
			if code != c.code || questions != c.questions || !says.MatchString(screen.text) {
				t.Errorf("got exit code %d after %d questions, want %d after %d, and %s:\n%s", code, questions, c.code,
					c.questions, says, screen.text)
			}
			if got := run(c.check); !regexp.MustCompile(expand(c.shows)).MatchString(got) {
				t.Errorf("%s: want %s in:\n%s", c.check, c.shows, got)
			}
		})
	}
}

func TestApplyFindsPrioritiesBeforeTheUpgrade(t *testing.T) {
	suite.Need(t, suite.Check)
	c := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, Change: func(o *node.Options) {
		*brokertest.Field[format.ClusterVersion](o.Peers, "versionMax") = 2
	}})

	files := c.PKI.ClientFiles("admin")
	env := map[string]string{"WAXWING_CONFIG_DIR": t.TempDir(), "WAXWING_SERVER": c.AwaitLeader().ClientAddr(),
		"WAXWING_CERT": files.Cert, "WAXWING_KEY": files.Key, "WAXWING_CA": files.CA}
	apply := func(manifest string) (code int, output string) {
		var out strings.Builder
		a := &cmdtest.App{Stdin: strings.NewReader(manifest), Stdout: &out, Stderr: &out,
			Env: func(key string) string { return env[key] }}
		code = cmdtest.Run(t.Context(), a, []string{"apply", "-f", "-"})
		return code, out.String()
	}

	if code, out := apply("topics: {jobs: {}}\ngroups: {old: {topics: [jobs]}}"); code != cmdtest.ExitOK {
		t.Fatalf("got exit code %d:\n%s", code, out)
	}

	for _, group := range []string{"old", "new"} {
		code, out := apply("topics: {urgent: {}}\ngroups: {" + group + ": {topics: [jobs, urgent], ranks: [urgent]}}")
		if code != cmdtest.ExitFailure || !strings.Contains(out, "finalize-upgrade 3") {
			t.Errorf("group %s: got exit code %d, want a refusal:\n%s", group, code, out)
		}
		if _, exists := c.AwaitLeader().Replica.View().Topic("urgent"); exists {
			t.Errorf("group %s: apply has created the topic before it failed", group)
		}
	}
}
