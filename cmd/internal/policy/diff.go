package policy

import (
	"fmt"
	"strings"

	"github.com/rogpeppe/go-internal/diff"
)

// DiffLines compares two texts by line. "-" marks lines only in a, "+" lines only in b; a few equal lines surround each
// change, and "..." stands for the others. Texts that differ only in the last newline are equal.
func DiffLines(a, b string) []string {
	a = strings.TrimSuffix(a, "\n") + "\n"
	b = strings.TrimSuffix(b, "\n") + "\n"
	lines := []string{}
	if a == b {
		return lines
	}

	const headerLines = 3
	unified := strings.TrimSuffix(string(diff.Diff("a", []byte(a), "b", []byte(b))), "\n")

	next := 1 // the line of a after the last hunk
	for _, line := range strings.Split(unified, "\n")[headerLines:] {
		var first, count int
		if _, err := fmt.Sscanf(line, "@@ -%d,%d", &first, &count); err != nil {
			lines = append(lines, line)
			continue
		}

		if first > next {
			lines = append(lines, "...")
		}
		next = first + count
	}

	if next <= strings.Count(a, "\n") {
		lines = append(lines, "...")
	}
	return lines
}
