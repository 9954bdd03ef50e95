package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra/doc"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/root"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "man:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 2 {
		return errors.New("usage: man VERSION DIR")
	}

	version, dir := args[0], args[1]
	pages := filepath.Join(dir, "man1")
	completions := filepath.Join(dir, "completions")
	if err := errors.Join(os.MkdirAll(pages, 0o755), os.MkdirAll(completions, 0o755)); err != nil {
		return err
	}

	// The pages must not depend on the environment of whoever builds them.
	c := root.NewCommand(&cli.App{Version: version, Env: func(string) string { return "" }})
	c.InitDefaultCompletionCmd()
	c.DisableAutoGenTag = true // the tag has today's date, which would make builds differ
	script := filepath.Join(completions, "waxwing")
	return errors.Join(c.GenBashCompletionFileV2(script+".bash", true), c.GenZshCompletionFile(script+".zsh"),
		c.GenFishCompletionFile(script+".fish", true),
		doc.GenManTree(c, &doc.GenManHeader{Title: "WAXWING", Section: "1", Source: "waxwing " + version}, pages))
}
