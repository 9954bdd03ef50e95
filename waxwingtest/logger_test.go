package waxwingtest_test

import (
	"log"
	"os"
	"testing"
)

// These are read before any test. Later, package testing may replace os.Stderr, and a running broker puts a filter
// before the logger's writer, which passes on every line but Badger's fatal ones.
var (
	stderr = os.Stderr
	writer = log.Writer()
)

func TestImportingLeavesTheStandardLoggerAlone(t *testing.T) {
	if writer != stderr || log.Flags() != log.LstdFlags {
		t.Errorf("the standard logger writes to a %T with the flags %d, want stderr and %d", writer, log.Flags(),
			log.LstdFlags)
	}
}
