// Package integration has the tests that need both a whole broker and the packages of cmd/internal. They share one
// program, because each takes seconds to link. The tests of the program as users see it are in test/e2e.
package integration

import (
	"os"
	"testing"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
)

// TestMain lets the test program act as the brokers and clients of the demo.
func TestMain(m *testing.M) {
	if os.Getenv(cmdtest.AsProgram) != "" {
		cmdtest.Main()
	}
	m.Run()
}
