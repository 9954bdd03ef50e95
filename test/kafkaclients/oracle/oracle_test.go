package oracle

import (
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// A sequence has a version, and each of its requests has the nearest one that both brokers know.
const (
	versionStatic = 7  // from it on, all requests of groups know static members
	versionKIP848 = 9  // from it on, members of the consumer protocol can commit
	versionKIP890 = 12 // from it on, a transaction adds its partitions by itself, and ends with a new epoch
	versionLast   = 13
)

// sequence is a script, or generated. README.md describes its steps.
type sequence struct {
	name      string
	version   int16
	steps     []string
	generated bool
}

func TestSameAnswersAsKafka(t *testing.T) {
	suite.Need(t, suite.Full)
	c := &comparison{kafka: startKafka(t), waxwing: startWaxwing(t), occurred: map[string]bool{}}
	c.versions = commonVersions(t, c.kafka, c.waxwing)
	t.Run("scripted", func(t *testing.T) {
		if all := readScripts(t); c.runAll(t, all) == len(all) {
			for _, d := range differences {
				for _, pattern := range d.lines {
					if !c.occurred[pattern] {
						t.Errorf("no script shows the difference %s", pattern)
					}
				}
			}
		}
	})

	t.Run("generated", func(t *testing.T) { c.runAll(t, generate(suite.Seed(t), suite.Pick(0, 125, 1250))) })

	t.Run("tools", func(t *testing.T) { c.runTools(t, c.waxwing) })
	if suite.Current() >= suite.Nightly {
		t.Run("tools with Kafka", func(t *testing.T) { c.runTools(t, c.kafka) })
	}
}

// readScripts returns each script in several versions. It begins with "== NAME" or "== NAME, from FIRST-VERSION".
func readScripts(t *testing.T) (all []sequence) {
	files, _ := filepath.Glob("testdata/*.txt")
	for _, file := range files {
		text, err := os.ReadFile(file)
		must(t, err)
		joined := regexp.MustCompile(`(?m)^#.*\n`).ReplaceAllString(strings.ReplaceAll(string(text), "\n  ", " "), "")
		for _, script := range strings.Split(joined, "== ")[1:] {
			lines := strings.Split(strings.TrimSpace(script), "\n")
			name, from, _ := strings.Cut(lines[0], ", from ")
			first, _ := strconv.Atoi(from)
			for v := first; v <= versionLast; v++ {
				if v == first || v == versionKIP890-1 || v == versionLast || suite.Current() >= suite.Nightly {
					all = append(all, sequence{name: name, version: int16(v), steps: lines[1:]})
				}
			}
		}
	}

	return all
}

type comparison struct {
	kafka, waxwing *broker
	versions       map[int16][2]int16 // by key: the first and the last

	mu       sync.Mutex
	occurred map[string]bool // Guarded by mu. The patterns of differences that have matched.
}

// runAll runs several sequences at a time, since each mostly waits. It returns how many -run has selected.
func (c *comparison) runAll(t *testing.T, all []sequence) (selected int) {
	var running sync.WaitGroup
	slots := make(chan struct{}, 6)
	for _, q := range all {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(fmt.Sprintf("%s v%d", q.name, q.version), func(t *testing.T) {
				c.mu.Lock()
				selected++
				c.mu.Unlock()
				c.run(t, q)
			})
		})
	}

	running.Wait()
	return selected
}

// run takes each step with both brokers. Topics, groups and transactional ids get a prefix of the sequence.
func (c *comparison) run(t *testing.T, q sequence) {
	prefix := namePrefix + rand.Text()[:8] + "-"
	kafka := newSide(t, c.kafka, c.versions, q.version, prefix)
	waxwing := newSide(t, c.waxwing, c.versions, q.version, prefix)
	for i, line := range q.steps {
		step, _, _ := strings.Cut(line, " => ")
		theirs := kafka.expect(line)
		ours := waxwing.take(step)
		forked := false
		for _, field := range theirs.differing(ours) {
			line := fmt.Sprintf("v%d %s (%s) %s: Kafka %s, Waxwing %s", q.version, summary(step),
				strings.Join(kafka.situation, ", "), field, theirs[field], ours[field])
			d := c.listed(line)
			forked = forked || d == nil || d.forks
			if d == nil {
				t.Errorf("step %d differs: %s", i+1, line)
			}
		}

		switch {
		case !forked:
		case !q.generated && !t.Failed():
			waxwing.goOnAlone(q.steps[i+1:])
			return
		case q.generated:
			t.Logf("as a script:\n%s", strings.Join(q.steps[:i+1], "\n"))
			return
		}
	}
}

// goOnAlone takes the rest of a script after the states of the brokers have parted. No step may go unchecked.
func (s *side) goOnAlone(steps []string) {
	for _, line := range steps {
		if !strings.Contains(line, " => ") {
			s.t.Errorf("%s: the brokers have parted, so the step needs an expectation", line)
		}
		s.expect(line)
	}
}

// expect takes a step. A regular expression after " => " must match the answer.
func (s *side) expect(line string) answer {
	step, want, _ := strings.Cut(line, " => ")
	a := s.take(step)
	if !regexp.MustCompile(want).MatchString(a.String()) {
		s.t.Errorf("%s: want %s; Kafka: %t; got\n%s", step, want, s.broker.lags, a)
	}
	return a
}

// summary leaves the fields of a request out.
func summary(step string) string {
	head, _, _ := strings.Cut(step, " {")
	return head
}

// listed returns the deliberate difference that a line shows, or nil.
func (c *comparison) listed(line string) *difference {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, d := range differences {
		for _, pattern := range d.lines {
			if regexp.MustCompile(pattern).MatchString(line) {
				c.occurred[pattern] = true
				return &differences[i]
			}
		}
	}
	return nil
}

func TestThePageListsTheDifferences(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/kafka.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Protocol differences\n")
	section, _, _ = strings.Cut(section, "\n#")
	onPage, listed := map[string]bool{}, map[string]bool{}
	for _, item := range regexp.MustCompile(`(?m)^- \*\*(.+?)[.:]?\*\*`).FindAllStringSubmatch(section, -1) {
		onPage[item[1]] = true
	}

	for _, d := range differences {
		if d.page != "" {
			listed[d.page] = true
		}
	}

	if !maps.Equal(onPage, listed) {
		t.Errorf("docs/reference/kafka.md has\n%q\nwant\n%q", slices.Sorted(maps.Keys(onPage)),
			slices.Sorted(maps.Keys(listed)))
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
