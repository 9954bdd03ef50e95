package config

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestLimitsAreDocumented checks docs/internals/limits.md against the configuration and the tests: each key is there
// with its default, and each row names tests that exist.
func TestLimitsAreDocumented(t *testing.T) {
	suite.Need(t, suite.Check)
	text, err := os.ReadFile("../../../docs/internals/limits.md")
	if err != nil {
		t.Fatal(err)
	}

	tests, defaults := testNames(t), map[string]string{}
	for line := range strings.SplitSeq(string(text), "\n") {
		cells := strings.Split(strings.Trim(line, "| "), "|")
		if !strings.HasPrefix(line, "|") || strings.HasPrefix(line, "|---") || strings.TrimSpace(cells[0]) == "key" {
			continue
		}
		if len(cells) != 6 {
			t.Errorf("not key, default, bound, metric, code, test: %s", line)
			continue
		}

		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
			if cells[i] == "" {
				t.Errorf("column %d is empty: %s", i+1, line)
			}
		}

		defaults[strings.Trim(cells[0], "`")] = cells[1]
		names := regexp.MustCompile("`(Test\\w+)`").FindAllStringSubmatch(cells[5], -1)
		if len(names) == 0 {
			t.Errorf("no test: %s", line)
		}

		for _, n := range names {
			if !tests[n[1]] {
				t.Errorf("there is no test %s", n[1])
			}
		}
	}

	for _, s := range Default().settings() {
		if !strings.HasPrefix(s.key, "limits.") {
			continue
		}
		if want := readable(*s.number, strings.HasSuffix(s.key, "_bytes")); defaults[s.key] != want {
			t.Errorf("%s: the default is %s, the page says %q", s.key, want, defaults[s.key])
		}
	}
}

// TestBothPagesOfLimitsAgree: each number in the tables for users is in a row of the catalogue, together with the other
// numbers and the name in its row.
func TestBothPagesOfLimitsAgree(t *testing.T) {
	page, pageErr := os.ReadFile("../../../docs/reference/limits.md")
	catalogue, err := os.ReadFile("../../../docs/internals/limits.md")
	if pageErr != nil || err != nil {
		t.Fatal(pageErr, err)
	}

	fact := regexp.MustCompile("`[\\w.]+`|\\d+(,\\d+)*( [KMG]iB)?")
	for _, row := range regexp.MustCompile(`(?m)^\|[^|\n]+\|[^|\n]+\|$`).FindAllString(string(page), -1) {
		agreeing := strings.Split(string(catalogue), "\n")
		for _, want := range fact.FindAllString(row, -1) {
			agreeing = slices.DeleteFunc(agreeing, func(line string) bool { return !strings.Contains(line, want) })
		}
		if len(agreeing) == 0 {
			t.Errorf("no row of the catalogue agrees with %s", row)
		}
	}
}

// readable is a number as the page writes it.
func readable(n int, bytes bool) string {
	switch {
	case bytes && n >= 1<<20 && n%(1<<20) == 0:
		return fmt.Sprintf("%d MiB", n>>20)
	case bytes && n >= 1<<10 && n%(1<<10) == 0:
		return fmt.Sprintf("%d KiB", n>>10)
	case n >= 1000:
		return fmt.Sprintf("%d,%03d", n/1000, n%1000)
	}
	return strconv.Itoa(n)
}

// testNames are the tests of the whole project.
func testNames(t *testing.T) map[string]bool {
	t.Helper()
	names := map[string]bool{}
	err := filepath.WalkDir("../../..", func(path string, d fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		for _, m := range regexp.MustCompile(`(?m)^func (Test\w+)\(t \*testing\.T\)`).FindAllSubmatch(text, -1) {
			names[string(m[1])] = true
		}
		return err
	})
	if err != nil || len(names) < 100 {
		t.Fatalf("%d tests found, %v", len(names), err)
	}
	return names
}

// TestConfigBytes reads a file of the maximum size, and one byte more.
func TestConfigBytes(t *testing.T) {
	name := filepath.Join(t.TempDir(), "long.yaml")
	base := example() + "#"
	for extra, want := range map[int]string{0: "", 1: "more than 1048576 bytes"} {
		if err := os.WriteFile(name, []byte(base+strings.Repeat("x", bytesMax-len(base)+extra)), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := Load(name, func(string) string { return "" }, nil)
		if (err != nil) != (want != "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%d bytes beyond: %v", extra, err)
		}
	}
}
