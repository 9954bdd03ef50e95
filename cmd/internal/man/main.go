package main

import (
	"errors"
	"fmt"
	"os"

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
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	// The pages must not depend on the environment of whoever builds them.
	c := root.NewCommand(&cli.App{Version: version, Env: func(string) string { return "" }})
	c.InitDefaultCompletionCmd()
	return doc.GenManTree(c, &doc.GenManHeader{Title: "WAXWING", Section: "1", Source: "waxwing " + version}, dir)
}
