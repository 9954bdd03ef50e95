package e2e

import (
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestApplyPage follows docs/guides/apply.md from the tutorial's end state.
func TestApplyPage(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	const page = "docs/guides/apply.md"
	w := afterTutorial(t)
	w.step("mkdir manifests")
	w.write("manifests/shop.yaml", blockWith(t, page, "groups:").text)

	for _, block := range blocksOf(t, page) {
		for _, line := range block.script() {
			_, shown, _ := strings.Cut(block.text, line+"\n")
			shown, _, _ = strings.Cut(shown, "$ ")
			if out := w.step(line); !strings.HasPrefix(out, shown) {
				t.Errorf("%s prints\n%s\nbut the page shows\n%s", line, out, shown)
			}
		}
	}
}
