package architecture_test

import (
	"maps"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
)

// TestReadmeIsShort counts as wc -w does, so commands and tables count, too.
func TestReadmeIsShort(t *testing.T) {
	text := maps.Collect(files(t, "README.md"))["README.md"]
	if words := len(strings.Fields(text)); words == 0 || words > 1200 {
		t.Errorf("README.md has %d words, and may have 1,200; move details to docs/", words)
	}
}

// TestIndexListsEveryPage: docs/README.md links to each page below docs.
func TestIndexListsEveryPage(t *testing.T) {
	pages := maps.Collect(files(t, "docs/*.md"))
	index := pages["docs/README.md"]
	for page := range pages {
		name := strings.TrimPrefix(page, "docs/")
		if name != "README.md" && !strings.Contains(index, "]("+name+")") {
			t.Errorf("docs/README.md does not list %s", name)
		}
	}
	if len(pages) < 20 {
		t.Errorf("only %d pages found", len(pages))
	}
}

var (
	link        = regexp.MustCompile(`\]\(([\w./-]*)(?:#([\w-]+))?\)`)
	code        = regexp.MustCompile("(?s)```.*?```")
	heading     = regexp.MustCompile(`(?m)^#+ (.*)$`)
	punctuation = regexp.MustCompile(`[^\w -]`)
)

// TestLinksLeadSomewhere follows the links between the project's files, also to headings.
func TestLinksLeadSomewhere(t *testing.T) {
	pages := maps.Collect(files(t, "*.md"))
	anchors := map[string]bool{}
	seen := 0
	for page, text := range pages {
		pages[page] = code.ReplaceAllString(text, "")
		for _, m := range heading.FindAllStringSubmatch(pages[page], -1) {
			anchors[page+"#"+strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")] = true
		}
	}

	for page, text := range pages {
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			seen++
			target := page
			if m[1] != "" {
				target = path.Join(path.Dir(page), m[1])
			}
			if _, err := os.Stat(path.Join(root, target)); err != nil || m[2] != "" && !anchors[target+"#"+m[2]] {
				t.Errorf("%s: the link %s leads nowhere", page, m[0][1:])
			}
		}
	}

	if seen < 200 {
		t.Errorf("only %d links found", seen)
	}
}

// TestCodeNamesExistingPages: error messages, alerts and comments refer users to pages, which a rename would orphan.
func TestCodeNamesExistingPages(t *testing.T) {
	mention := regexp.MustCompile(`\bdocs/\w+/[\w-]+\.md`)
	pages := maps.Collect(files(t, "docs/*.md"))

	for _, pattern := range []string{"*.go", "*.py", "*.ts", "*.java", "*.yml", "*.yaml"} {
		for file, text := range files(t, pattern) {
			for _, page := range mention.FindAllString(text, -1) {
				if pages[page] == "" {
					t.Errorf("%s names %s, which does not exist", file, page)
				}
			}
		}
	}
}
