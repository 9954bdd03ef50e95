package main

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/cmd/internal/root"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
)

var update = flag.Bool("update", false, "rewrite docs/reference/commands.md")

// TestReferenceIsCurrent generates the command reference from the help texts.
func TestReferenceIsCurrent(t *testing.T) {
	c := root.NewCommand(&cli.App{Env: func(string) string { return "" }})
	c.InitDefaultCompletionCmd()

	var text strings.Builder
	text.WriteString("This page contains the help of every command. The flags of `waxwing` itself apply to all of " +
		"them. See also the\n[CLI conventions and exit codes](cli.md).\n")
	writeCommand(&text, c)

	page := golden.Page{Path: "docs/reference/commands.md", Title: "Command reference",
		Command: "go test ./cmd/internal/man -run TestReference -update"}
	page.Check(t, text.String(), *update)
}

// escape keeps help from being read as Markdown or HTML.
var escape = strings.NewReplacer("|", `\|`, "*", `\*`, "<", "&lt;", "[", `\[`).Replace

func writeCommand(text *strings.Builder, c *cobra.Command) {
	level := "##"
	if c.HasParent() && c.Parent().HasParent() {
		level = "###"
	}
	fmt.Fprintf(text, "\n%s %s\n\n%s.\n", level, c.CommandPath(), escape(strings.TrimSuffix(c.Short, ".")))

	help := []string{"Usage: " + strings.TrimSuffix(c.UseLine(), " [flags]")}
	if c.HasAvailableSubCommands() {
		help[0] += " COMMAND"
	}
	if len(c.Aliases) > 0 {
		help[0] += "\nAliases: " + strings.Join(c.Aliases, ", ")
	}
	if c.Long != "" {
		help = append(help, strings.TrimSpace(c.Long))
	}
	if c.Example != "" {
		help = append(help, "Examples:\n"+c.Example)
	}
	fmt.Fprintf(text, "\n```text\n%s\n```\n", strings.Join(help, "\n\n"))

	writeFlags(text, c)
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() {
			writeCommand(text, sub)
		}
	}
}

// writeFlags writes a command's own flags. A link stands for those that set configuration keys.
func writeFlags(text *strings.Builder, c *cobra.Command) {
	var keys cobra.Command
	new(config.Flags).Add(&keys)

	rows := ""
	setsKeys := false
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		key := keys.Flags().Lookup(f.Name)
		if key != nil && key.Usage == f.Usage && f.Name != "config" {
			setsKeys = true
		} else if !f.Hidden {
			rows += flagRow(f)
		}
	})

	if rows != "" {
		text.WriteString("\n| Flag | Description |\n|---|---|\n" + rows)
	}
	if setsKeys {
		text.WriteString("\nEvery [configuration key](configuration.md) is also a flag.\n")
	}
}

func flagRow(f *pflag.Flag) string {
	argument, usage := pflag.UnquoteUsage(f)
	if f.NoOptDefVal != "" {
		argument = ""
	}

	name := strings.TrimSpace("--" + f.Name + " " + argument)
	if f.Shorthand != "" {
		name = "-" + f.Shorthand + ", " + name
	}
	if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
		usage += " (default " + f.DefValue + ")"
	}
	return fmt.Sprintf("| `%s` | %s |\n", name, escape(usage))
}
