package e2e

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// codeBlock is a fenced block of a Markdown page.
type codeBlock struct {
	language string
	text     string
	excused  bool // a comment above it says why no test runs it
}

var fencedBlock = regexp.MustCompile("(?ms)(<!-- not tested: [^\n]+ -->\n+)?^ *```(\\w*)\n(.*?)^ *```$")

func codeBlocks(markdown string) (list []codeBlock) {
	for _, m := range fencedBlock.FindAllStringSubmatch(markdown, -1) {
		list = append(list, codeBlock{language: m[2], text: m[3], excused: m[1] != ""})
	}
	return list
}

// commands returns the lines that start with a prompt. Without prompts every line is a command, unless the block names
// a language other than the shell's.
func (b codeBlock) commands() []string {
	var all, prompted []string
	for line := range strings.Lines(b.text) {
		if line = strings.TrimSpace(line); strings.HasPrefix(line, "$ ") {
			prompted = append(prompted, line)
		} else if line != "" {
			all = append(all, line)
		}
	}

	if prompted == nil && slices.Contains([]string{"", "sh", "bash", "shell", "console"}, b.language) {
		return all
	}
	return prompted
}

// script returns the commands without their prompts.
func (b codeBlock) script() (lines []string) {
	for _, line := range b.commands() {
		lines = append(lines, strings.TrimPrefix(line, "$ "))
	}
	return lines
}

// blocksOf returns the blocks of a page of this repository.
func blocksOf(t *testing.T, page string) []codeBlock {
	t.Helper()
	text, err := os.ReadFile("../../" + page)
	if err != nil {
		t.Fatal(err)
	}
	return codeBlocks(string(text))
}

// blockWith returns the first block of a page that contains a text.
func blockWith(t *testing.T, page, text string) codeBlock {
	t.Helper()
	blocks := blocksOf(t, page)
	i := slices.IndexFunc(blocks, func(b codeBlock) bool { return strings.Contains(b.text, text) })
	if i < 0 {
		t.Fatalf("%s has no block with %q", page, text)
	}
	return blocks[i]
}

func TestCodeBlocks(t *testing.T) {
	for page, want := range map[string]string{
		"```\nany tool\n\nanother\n```\n":                          "any tool;another",
		"```text\n$ prompt\noutput\n```\n":                         "prompt",
		"```yaml\na: b\n```\nprose\n```\nafter yaml\n```\n":        "after yaml",
		"1. Step\n\n   ```\n   in a list\n   ```\n":                "in a list",
		"<!-- not tested: why -->\n```\nno\n```\n```\nnext\n```\n": "next",
	} {
		var got []string
		for _, b := range codeBlocks(page) {
			if !b.excused {
				got = append(got, b.script()...)
			}
		}
		if strings.Join(got, ";") != want {
			t.Errorf("%q has the commands %q, want %s", page, got, want)
		}
	}
}
