package root

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client/clientconfig"
	"github.com/waxwing-mq/waxwing/cmd/internal/about"
	"github.com/waxwing-mq/waxwing/cmd/internal/apply"
	"github.com/waxwing-mq/waxwing/cmd/internal/audit"
	"github.com/waxwing-mq/waxwing/cmd/internal/bench"
	"github.com/waxwing-mq/waxwing/cmd/internal/cert"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/cluster"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/cmd/internal/dev"
	"github.com/waxwing-mq/waxwing/cmd/internal/doctor"
	"github.com/waxwing-mq/waxwing/cmd/internal/group"
	"github.com/waxwing-mq/waxwing/cmd/internal/handshake"
	"github.com/waxwing-mq/waxwing/cmd/internal/kubernetes"
	"github.com/waxwing-mq/waxwing/cmd/internal/policy"
	"github.com/waxwing-mq/waxwing/cmd/internal/pubsub"
	"github.com/waxwing-mq/waxwing/cmd/internal/serve"
	"github.com/waxwing-mq/waxwing/cmd/internal/storage"
	"github.com/waxwing-mq/waxwing/cmd/internal/top"
	"github.com/waxwing-mq/waxwing/cmd/internal/topic"
	"github.com/waxwing-mq/waxwing/cmd/internal/ui"
	"github.com/waxwing-mq/waxwing/identity"
)

// NewCommand assembles the command tree.
func NewCommand(a *cli.App) *cobra.Command {
	root := &cobra.Command{
		Use:   "waxwing",
		Short: "A replicated message broker secured by mutual TLS (mTLS)",
		Long: `Waxwing is a replicated message broker for pub/sub and work queues, secured by mutual TLS (mTLS). A
client's certificate is its account: the identity in the certificate determines its permissions.

  waxwing demo            show the main features on a real broker
  waxwing dev             run a development broker with generated certificates
  waxwing serve -c FILE   run a broker from a configuration file

Exit codes:
    0 success
    1 failure, or a check with a negative result
    2 invalid usage or configuration
    3 not found
    4 permission denied
    5 connection failed, or TLS handshake rejected
    6 timeout, or nothing received
    7 no quorum
   70 to 78 the broker stopped itself; the last line of its log gives the reason
  130 interrupted`,
		SilenceErrors: true, // cli.App.Report prints errors
		SilenceUsage:  true,
		Version:       a.Version,
		PersistentPreRunE: func(c *cobra.Command, args []string) error {
			a.Work = workOf(c)
			a.AsksOneNode = asksOneNode(c)
			a.Destroys = destroys(c)
			warnOfFormat(a, c)
			if !listens(c) {
				a.ShowWaiting()
			}

			if err := identity.CheckGODEBUG(a.Env("GODEBUG")); err != nil {
				return cli.UsageError("%w", err)
			}
			if err := checkCommandLine(c, a.Args, args); err != nil {
				return err
			}
			if err := clientconfig.CheckVariables(a.Environ, protectingVariables...); err != nil {
				return cli.UsageError("%w", err)
			}
			if readsNodeSettings(c) {
				if err := config.CheckVariables(a.Environ); err != nil {
					return cli.UsageError("%w", err)
				}
			}
			if err := a.CheckFlags(); err != nil {
				return err
			}
			if slices.Contains(cli.BenchOutputs, a.Flags.Output) && !strings.HasPrefix(c.CommandPath(),
				"waxwing bench") {
				return cli.UsageError("-o %s: only bench supports it", a.Flags.Output)
			}
			return nil
		},

		// Accept any arguments, so that HelpOrUnknown can report an unknown command as a usage error.
		Args: cobra.ArbitraryArgs,
		RunE: cli.HelpOrUnknown,
	}

	root.SetFlagErrorFunc(cli.FlagError)
	root.SetHelpFunc(withPlainSwitches(root.HelpFunc()))
	a.AddFlags(root)

	root.AddGroup(&cobra.Group{ID: "use", Title: "Publish and subscribe:"}, &cobra.Group{ID: "admin",
		Title: "Topics and permissions:"},
		&cobra.Group{ID: "node", Title: "Run a broker:"}, &cobra.Group{ID: "cert", Title: "Certificates:"})
	add := func(group string, commands ...*cobra.Command) {
		for _, c := range commands {
			c.GroupID = group
			root.AddCommand(c)
		}
	}

	add("use", pubsub.NewPubCommand(a), pubsub.NewSubCommand(a), pubsub.NewReqCommand(a), pubsub.NewReplyCommand(a),
		ui.NewCommand(a), about.NewWhoAmICommand(a), cli.NewContextCommand(a))
	add("admin", topic.NewCommand(a), group.NewCommand(a), group.NewDeadCommand(a), group.NewRecordCommand(a),
		pubsub.NewScheduleCommand(a),
		policy.NewCommand(a), cert.NewRevokeCommand(a), storage.NewSnapshotCommand(a), storage.NewArchiveCommand(a),
		storage.NewTierCommand(a),
		cluster.NewClientsCommand(a))
	add("admin", apply.NewCommand(a), apply.NewExportCommand(a), top.NewCommand(a), topic.NewTransactionCommand(a))
	add("node", dev.NewDemoCommand(a), dev.NewCommand(a), serve.NewCommand(a), config.NewCommand(a),
		serve.NewHealthcheckCommand(a), storage.NewCommand(a), cluster.NewCommand(a), bench.NewCommand(a),
		audit.NewCommand(a))
	add("cert", cert.NewPKICommand(a), cert.NewCertCommand(a), cert.NewTokenCommand(a),
		handshake.NewCommand(a), doctor.NewCommand(a))

	root.AddCommand(about.NewVersionCommand(a))
	root.AddCommand(dev.NewDemoServiceCommands(a)...)
	root.AddCommand(bench.NewBaselineCommand(a), kubernetes.NewCommand(a))

	// These walk the whole tree, so they come last.
	addAliases(root)
	addCompletions(a, root)
	return root
}

// withPlainSwitches wraps a help function, so that a switch reads --quiet. The library has no option for that.
func withPlainSwitches(help func(*cobra.Command, []string)) func(*cobra.Command, []string) {
	const values = "[=true|false]"
	blanks := strings.Repeat(" ", len(values)) // They keep the columns aligned.

	return func(c *cobra.Command, args []string) {
		out := c.OutOrStdout()

		var text strings.Builder
		c.SetOut(&text)
		help(c, args)
		c.SetOut(out)

		fmt.Fprint(out, strings.ReplaceAll(text.String(), values, blanks))
	}
}

// aliases are the command names that users know from the tools of NATS (nats) and Redpanda (rpk). The key is the name
// of one of our commands, or its whole path.
var aliases = map[string][]string{
	"ls": {"list"}, "show": {"describe", "info"}, "status": {"describe", "info"}, "create": {"add"},
	"alter": {"edit", "update"}, "rm": {"delete", "del", "remove"}, "remove": {"delete", "rm"},

	"waxwing topic": {"stream"}, "waxwing group": {"consumer"}, "waxwing group reset": {"seek"},
	"waxwing pub": {"publish", "produce"}, "waxwing sub": {"subscribe", "consume"}, "waxwing req": {"request"},
}

func addAliases(c *cobra.Command) {
	for _, sub := range c.Commands() {
		sub.Aliases = slices.Concat(sub.Aliases, aliases[sub.Name()], aliases[sub.CommandPath()])
		addAliases(sub)
	}
}

// addCompletions adds shell completion to c and all its subcommands: for start positions, topics and groups. A
// command's usage line tells whether its first argument is a topic or a group.
func addCompletions(a *cli.App, c *cobra.Command) {
	for _, sub := range c.Commands() {
		addCompletions(a, sub)
	}

	usage := strings.Fields(c.Use)
	if len(usage) > 1 && c.ValidArgsFunction == nil {
		switch word := strings.Trim(usage[1], "[]."); {
		case word == "TOPIC", word == "NAME" && c.Parent().Name() == "topic" && c.Name() != "create":
			c.ValidArgsFunction = a.CompleteTopics()
		case word == "GROUP":
			c.ValidArgsFunction = a.CompleteGroups()
		}
	}

	if c.Flags().Lookup("group") != nil {
		cobra.CheckErr(c.RegisterFlagCompletionFunc("group", a.CompleteGroupFlag()))
	}

	for _, name := range []string{"from", "to"} {
		if f := c.Flags().Lookup(name); f != nil && strings.Contains(f.Usage+f.DefValue, "earliest") {
			cobra.CheckErr(c.RegisterFlagCompletionFunc(name, cli.CompleteWords("earliest", "latest", "-1h", "-1d")))
		}
	}
}
