package policy

import (
	"slices"
	"strings"
)

// DiffLines compares two texts by line. "-" marks lines only in a, "+" lines only in b; a few equal lines surround each
// change. Texts that differ only in the last newline are equal.
func DiffLines(a, b string) []string {
	a, b = strings.TrimSuffix(a, "\n"), strings.TrimSuffix(b, "\n")
	if a == b {
		return []string{}
	}

	// Take off the common beginning and end first, because comparing the rest takes quadratic time and memory.
	x := strings.Split(a, "\n")
	y := strings.Split(b, "\n")
	var head, tail []string
	for len(x) > 0 && len(y) > 0 && x[0] == y[0] {
		head = append(head, " "+x[0])
		x, y = x[1:], y[1:]
	}

	for len(x) > 0 && len(y) > 0 && x[len(x)-1] == y[len(y)-1] {
		tail = append(tail, " "+x[len(x)-1])
		x, y = x[:len(x)-1], y[:len(y)-1]
	}

	slices.Reverse(tail)
	return trimContext(slices.Concat(head, changedLines(x, y), tail))
}

// cellsMax limits the size of the table in commonLines.
const cellsMax = 4 << 20

// changedLines compares the part in which two texts differ. If both parts are very long, it does not look for common
// lines.
func changedLines(x, y []string) []string {
	var out []string
	if len(x)*len(y) > cellsMax {
		for _, l := range x {
			out = append(out, "-"+l)
		}
		for _, l := range y {
			out = append(out, "+"+l)
		}
		return out
	}

	// Walk through both texts. Where they differ, advance in the one that leaves more common lines ahead.
	common := commonLines(x, y)
	i, j := 0, 0
	for i < len(x) || j < len(y) {
		switch {
		case i < len(x) && j < len(y) && x[i] == y[j]:
			out = append(out, " "+x[i])
			i, j = i+1, j+1
		case j == len(y) || i < len(x) && common[i+1][j] >= common[i][j+1]:
			out = append(out, "-"+x[i])
			i++
		default:
			out = append(out, "+"+y[j])
			j++
		}
	}

	return out
}

// commonLines returns the table of the longest common subsequence: entry [i][j] is its length for x[i:] and y[j:].
func commonLines(x, y []string) [][]int {
	table := make([][]int, len(x)+1)
	for i := range table {
		table[i] = make([]int, len(y)+1)
	}

	for i, v := range slices.Backward(x) {
		for j := len(y) - 1; j >= 0; j-- {
			if v == y[j] {
				table[i][j] = table[i+1][j+1] + 1
			} else {
				table[i][j] = max(table[i+1][j], table[i][j+1])
			}
		}
	}

	return table
}

// contextLines is how many equal lines are kept on each side of a change.
const contextLines = 3

// trimContext drops equal lines that are far from any change.
func trimContext(lines []string) []string {
	keep := make([]bool, len(lines))
	for i, l := range lines {
		if l[0] == ' ' {
			continue
		}
		for k := max(0, i-contextLines); k <= min(len(lines)-1, i+contextLines); k++ {
			keep[k] = true
		}
	}

	var out []string
	for i, l := range lines {
		switch {
		case keep[i]:
			out = append(out, l)
		case i == 0 || keep[i-1]:
			out = append(out, "...")
		}
	}

	return out
}
