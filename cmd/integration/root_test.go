package integration

import (
	"fmt"
	"io"
	"regexp"
	"slices"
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

// TestNoFlagIsIgnored gives each flag of each command an empty value, and then two values. A flag that accepts either
// must be named here.
func TestNoFlagIsIgnored(t *testing.T) {
	mayBeEmpty := regexp.MustCompile(`^(ack-wait|backoff|cluster-join|dead-letter|kafka-compression|kafka-configs|` +
		`node-zone|rank|reason|record-key|listen-.*|advertise-.*)$`)
	mayRepeat := regexp.MustCompile(`^waxwing --(color|output|timeout)$`)

	// Only the check runs, so a command that passes it does nothing.
	refusal := func(c *cobra.Command, args ...string) string {
		a := &cli.App{Stderr: io.Discard, Env: func(string) string { return "" },
			Args: slices.Concat(strings.Fields(c.CommandPath())[1:], args)}

		tree := root.NewCommand(a)
		fresh, _, err := tree.Find(a.Args)
		if err == nil {
			err = fresh.ParseFlags(nil) // This adds the global flags.
		}
		if err == nil {
			err = tree.PersistentPreRunE(fresh, nil)
		}
		return fmt.Sprint(err)
	}

	checked := 0
	var check func(*cobra.Command)
	check = func(c *cobra.Command) {
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			checked++
			name := "--" + f.Name

			if f.Value.Type() == "bool" {
				if got := refusal(c, name, name+"=false"); !strings.Contains(got, "given twice") {
					t.Errorf("%s %s, and its opposite: got %s", c.CommandPath(), name, got)
				}
				return
			}

			empty := refusal(c, name, "")
			if strings.Contains(empty, name+" is empty") == mayBeEmpty.MatchString(f.Name) {
				t.Errorf("%s %s '': got %s", c.CommandPath(), name, empty)
			}

			twice := refusal(c, name, "a", name+"=b")
			if strings.Contains(twice, "given twice") == (cli.IsList(f) || mayRepeat.MatchString(c.CommandPath()+" "+name)) {
				t.Errorf("%s %s twice: got %s", c.CommandPath(), name, twice)
			}
		})

		for _, sub := range c.Commands() {
			check(sub)
		}
	}

	check(root.NewCommand(&cli.App{Env: func(string) string { return "" }}))
	if checked < 300 {
		t.Errorf("only %d flags were looked at", checked)
	}
}
