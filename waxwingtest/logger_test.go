package waxwingtest_test

import (
	"log"
	"os"
	"testing"

	"github.com/waxwing-mq/waxwing/waxwingtest"
)

// With -json, package testing replaces os.Stderr before the tests begin.
var stderr = os.Stderr

func TestTheStandardLoggerIsLeftAlone(t *testing.T) {
	waxwingtest.New(t)

	if log.Writer() != stderr || log.Flags() != log.LstdFlags {
		t.Errorf("the standard logger writes to a %T with the flags %d, want stderr and %d", log.Writer(), log.Flags(),
			log.LstdFlags)
	}
}
