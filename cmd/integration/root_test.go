package integration

import (
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/root"
)

// TestGlobalFlagsMeanOneThing checks that no command reuses the name of a global flag. pub once had a --key for the
// record's key, so that nobody could pass a private key. Only cert issue has its own --output, the folder.
func TestGlobalFlagsMeanOneThing(t *testing.T) {
	tree := root.NewCommand(&cli.App{Stdin: strings.NewReader(""), Stdout: io.Discard, Stderr: io.Discard,
		Env: func(string) string { return "" }})
	checked := 0
	var check func(*cobra.Command)
	check = func(c *cobra.Command) {
		c.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
			checked++
			if c != tree && c.CommandPath() != "waxwing cert issue" && tree.PersistentFlags().Lookup(f.Name) != nil {
				t.Errorf("%s: --%s is a global flag, too", c.CommandPath(), f.Name)
			}
		})
		for _, sub := range c.Commands() {
			check(sub)
		}
	}

	check(tree)
	if checked < 100 {
		t.Errorf("only %d flags were looked at", checked)
	}
}
