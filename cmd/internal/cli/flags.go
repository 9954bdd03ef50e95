package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client/clientconfig"
)

// AddFlags declares the global flags.
func (a *App) AddFlags(root *cobra.Command) {
	f := &a.Flags
	p := root.PersistentFlags()
	p.StringVar(&f.Context, "context", "", "use these saved connection settings; see 'waxwing context ls'")
	p.StringSliceVarP(&f.Servers, "server", "s", nil, "broker address HOST:PORT, repeatable")
	p.StringVar(&f.Cert, "cert", "", "client certificate, PEM file")
	p.StringVar(&f.Key, "key", "", "private key, PEM file")
	p.StringVar(&f.CA, "ca", "", "CA certificates, PEM file")
	p.StringVar(&f.workloadAPI, "workload-api", "",
		"get certificate, key and CA from the SPIFFE Workload API at this `address` (unix:///PATH)")
	p.StringVar(&f.serverName, "server-name", "",
		"host name in the broker's certificate (default: the host in the address)")
	p.StringVar(&f.trustDomain, "server-trust-domain", "",
		"SPIFFE trust domain of the broker (default: that of your certificate)")
	p.StringVar(&f.keyMode, "key-mode", "",
		"any: accept a world-readable private key, as is common for keys mounted into containers")
	p.StringVar(&f.discovery, "discovery", "",
		"off: connect only to the given servers, without discovering other cluster members")
	p.StringVarP(&f.Output, "output", "o", "",
		"output format: table or json; for sub also pretty, raw, body, jsonl; for bench also gobench, csv")
	p.StringVar(&f.timeout, "timeout", "", "request timeout, such as 5s (default 10s)")
	p.StringVar(&f.Color, "color", "auto", "use colors: auto, always or never")
	p.BoolVar(&f.Wide, "wide", false, "show tables in full, even if they are wider than the terminal")
	p.BoolVarP(&f.Quiet, "quiet", "q", false, "print only results")
	p.BoolVarP(&f.Verbose, "verbose", "v", false, "also print progress")
	p.BoolVar(&f.noInput, "no-input", false, "fail instead of asking for confirmation")
	p.BoolVarP(&f.yes, "yes", "y", false, "confirm without asking")
	cobra.CheckErr(root.RegisterFlagCompletionFunc("context", a.completeContexts))
	cobra.CheckErr(root.RegisterFlagCompletionFunc("output", completeOutputs))
	cobra.CheckErr(root.RegisterFlagCompletionFunc("color", CompleteWords("auto", "always", "never")))
}

// outputs are the values of -o.
var outputs = []string{"", "table", "json", "pretty", "raw", "body", "jsonl", "gobench", "csv"}

// BenchOutputs are the formats that only bench has.
var BenchOutputs = []string{"gobench", "csv"}

// CheckFlags checks the values of the global flags.
func (a *App) CheckFlags() error {
	f := &a.Flags
	if f.Output == "wide" {
		return UsageError("-o wide: use --wide")
	}
	if f.Output == "beginning" || f.Output == "end" {
		return UsageError("-o %s: this flag is the output format; use --from earliest or --from latest", f.Output)
	}
	if !slices.Contains(outputs, f.Output) {
		return UsageError("-o %q: use one of %s", f.Output, strings.Join(outputs[1:], ", "))
	}
	if !slices.Contains([]string{"auto", "always", "never"}, f.Color) {
		return UsageError("--color %q: use auto, always or never", f.Color)
	}
	if f.keyMode != "" && f.keyMode != KeyModeAny && f.keyMode != KeyModePrivate {
		return UsageError("--key-mode %q: use %s or %s", f.keyMode, KeyModePrivate, KeyModeAny)
	}
	if f.discovery != "" && f.discovery != clientconfig.DiscoveryOn && f.discovery != clientconfig.DiscoveryOff {
		return UsageError("--discovery %q: use on or off", f.discovery)
	}

	if _, err := a.Timeout(); err != nil {
		return err
	}
	return nil
}

// CommandGroup makes a command that only has subcommands.
func CommandGroup(use, short string, commands ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: use, Short: short, Args: cobra.ArbitraryArgs, RunE: HelpOrUnknown}
	c.AddCommand(commands...)
	return c
}

// UsageError reports a mistake in the command line or the configuration.
func UsageError(format string, values ...any) error {
	return &ExitError{ExitUsage, fmt.Errorf(format, values...)}
}

var errNotConfirmed = errors.New("not confirmed")

// LocalFlag adds --local to a command that reads.
func LocalFlag(c *cobra.Command, to *bool) {
	c.Flags().BoolVar(to, "local", false,
		"read the connected node's local state, which may be stale but stays available for 15 s without a majority")
}
