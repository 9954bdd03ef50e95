package reqreply_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/internal/reqreply"
	"github.com/waxwing-mq/waxwing/protocol/topic"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func entry(t testing.TB, who, pattern string, window int) *reqreply.Entry[string] {
	t.Helper()
	p, err := topic.ParsePattern(pattern)
	if err != nil {
		t.Fatal(err)
	}
	return &reqreply.Entry[string]{Responder: who, Pattern: p, Window: window}
}

func free(string) reqreply.Availability { return reqreply.Free }

// TestFindsWhoMatches compares the table with a scan of every pattern, while entries come and go.
func TestFindsWhoMatches(t *testing.T) {
	suite.Need(t, suite.Check)
	random := rand.New(rand.NewPCG(1, 2))
	segments := []string{"a", "b", "c"}
	name := func(wild bool) string {
		var list []string
		for range 1 + random.IntN(4) {
			seg := segments[random.IntN(len(segments))]
			if wild && random.IntN(3) == 0 {
				seg = "*"
			}
			list = append(list, seg)
		}

		if wild && random.IntN(4) == 0 {
			list = append(list, ">")
		}
		return strings.Join(list, ".")
	}

	var table reqreply.Table[string]
	in := map[string][]*reqreply.Entry[string]{} // by pattern
	count := 0
	for step := range 20_000 {
		p := name(true)
		if random.IntN(2) == 0 {
			s := entry(t, fmt.Sprint(step), p, 1<<30)
			if first := table.Add(s); first != (len(in[p]) == 0) {
				t.Fatalf("step %d: %s is new: %t", step, p, first)
			}
			in[p] = append(in[p], s)
			count++
		} else if len(in[p]) > 0 {
			i := random.IntN(len(in[p]))
			last := table.Remove(in[p][i])
			in[p] = slices.Delete(in[p], i, i+1)
			if last != (len(in[p]) == 0) {
				t.Fatalf("step %d: it was the last of %s: %t", step, p, last)
			}
			if len(in[p]) == 0 {
				delete(in, p)
			}
			count--
		}

		n := topic.Name(name(false))
		there := false
		for _, entries := range in {
			there = there || entries[0].Pattern.Match(n)
		}

		got, busy := table.Pick(n, free)
		switch {
		case busy || (got != nil) != there:
			t.Fatalf("step %d: %s: %+v, busy %t; there is one: %t", step, n, got, busy, there)
		case got != nil && (!got.Pattern.Match(n) || !slices.Contains(in[got.Pattern.String()], got)):
			t.Fatalf("step %d: %s was given to %+v", step, n, got)
		}
	}

	if patterns := table.Patterns(); len(patterns) != len(in) || len(table.Entries()) != count {
		t.Errorf("%d patterns and %d entries, want %d and %d", len(patterns), len(table.Entries()), len(in), count)
	}
}

// TestLeastBusy: requests go in turn to the responders with the fewest, whatever their pattern. A slow one gets no more
// than its window.
func TestLeastBusy(t *testing.T) {
	var table reqreply.Table[string]
	entries := map[string]*reqreply.Entry[string]{"one": entry(t, "one", "a.b", 3), "two": entry(t, "two", "a.*", 3),
		"three": entry(t, "three", ">", 3)}
	for _, s := range entries {
		table.Add(s)
	}

	got := map[string]int{}
	for range 300 {
		s, _ := table.Pick("a.b", free)
		got[s.Responder]++
		table.Done(s)
	}

	if got["one"] != 100 || got["two"] != 100 || got["three"] != 100 {
		t.Errorf("one after the other: %v", got)
	}

	clear(got)
	for range 30 { // "one" never answers
		s, _ := table.Pick("a.b", free)
		got[s.Responder]++
		if s.Responder != "one" {
			table.Done(s)
		}
	}

	if got["one"] != 1 || got["two"] < 14 || got["three"] < 14 {
		t.Errorf("with a slow one: %v", got)
	}

	for range 8 {
		if s, busy := table.Pick("a.b", free); s == nil || busy {
			t.Fatal("there was room")
		}
	}

	if s, busy := table.Pick("a.b", free); s != nil || !busy {
		t.Errorf("all are full: %+v, %t", s, busy)
	}
	if s, busy := table.Pick("a.b", func(string) reqreply.Availability { return reqreply.Denied }); s != nil || busy {
		t.Errorf("nobody may: %+v, %t", s, busy)
	}
	if s, busy := table.Pick("b", free); s != nil || !busy {
		t.Errorf("the one for everything is full: %+v, %t", s, busy)
	}
}

// TestManyEntries: the only free responder is found among thousands of busy ones.
func TestManyEntries(t *testing.T) {
	var table reqreply.Table[string]
	for i := range 5000 {
		table.Add(entry(t, fmt.Sprint(i), "a", 1))
	}

	seen := map[string]bool{}
	for range 5000 {
		s, _ := table.Pick("a", free)
		if s == nil || seen[s.Responder] {
			t.Fatalf("%d of 5000 have one; then %+v", len(seen), s)
		}
		seen[s.Responder] = true
	}
}
