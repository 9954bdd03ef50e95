package e2e

import (
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestMigrationPages runs the CLI commands of the migration guides. The tests in examples/bridge run their bridges.
func TestMigrationPages(t *testing.T) {
	suite.Need(t, suite.Full)
	w := afterTutorial(t)

	for _, page := range []string{"docs/guides/from-nats.md", "docs/guides/from-rabbitmq.md"} {
		for _, line := range blockWith(t, page, "waxwing topic create").script() {
			w.step(line)
		}
	}
}
