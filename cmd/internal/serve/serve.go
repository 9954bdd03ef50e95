package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	stdlog "log"
	"log/slog"
	"os"
	"os/signal"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/cmd/internal/owner"
	"github.com/waxwing-mq/waxwing/internal/filelock"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/tick"
)

// NewCommand returns `waxwing serve`.
func NewCommand(a *cli.App) *cobra.Command {
	var f config.Flags
	c := &cobra.Command{
		Use:   "serve -c FILE",
		Short: "Run a broker from a configuration file",
		Long: `Run a broker until it receives SIGTERM or Ctrl-C. A second signal terminates it immediately.

SIGHUP reloads certificates, revocation lists and their URLs, identity.issuers, issuer.file,
issuer.hosts, policy.file, the encryption keys and the log level, and reopens the audit log. Other
changes require a restart, and are listed in the log.

Every setting in the configuration file can also be set with an environment variable or a flag.
Flags override the environment, which overrides the file. 'waxwing config init' lists all settings.

Exit codes 70 to 75 mean that the disk failed, is unresponsive, is full, or contains corrupt data.
The last line of the log gives the reason, and docs/reference/cli.md lists the codes. Exit code 76
means that the node was removed from its cluster, 78 that its configuration is invalid, and 2 that
it crashed.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			return serve(c.Context(), a, func() (*config.Config, error) { return f.Load(a.Env) })
		},
	}
	f.Add(c)
	return c
}

// errFailover ends Run on a standby when `waxwing cluster recover` asks for its data folder.
var errFailover = errors.New("waxwing cluster recover needs the data directory")

// serve runs a node until ctx ends. A standby stops for a recovery, and then starts again.
func serve(ctx context.Context, a *cli.App, read func() (*config.Config, error)) error {
	// SIGHUP ends a process by default. Catch it also at the times when Run has no handler for it.
	onSignal(ctx, syscall.SIGHUP, func() {})

	// A service manager may restart the broker on a pipe that is still full. Even a wrong setting must then end it.
	a.QueueStderr()

	for restarted := false; ctx.Err() == nil; restarted = true {
		c, err := read()
		if err == nil {
			err = Run(ctx, a, c, read, nil)
		}

		// The standby also restarts after a dry run. The real recovery may then lock the data folder first.
		lockedByRecovery := restarted && errors.Is(err, filelock.ErrLocked)
		if !lockedByRecovery && !errors.Is(err, errFailover) {
			return err
		}

		// Wait until the recovery has ended.
		for tick.Pause(ctx, datadir.FailoverPoll) && datadir.FailoverRuns(c.DataDir) {
		}
	}

	return nil
}

// Run runs a node until ctx ends, the node is removed from its cluster, or a recovery needs its data folder. It sets up
// the process, the log and the encryption keys, starts the node, and handles signals.
//
// reread reads the configuration again at SIGHUP. started, if it is not nil, is called once the node serves.
func Run(ctx context.Context, a *cli.App, c *config.Config, reread func() (*config.Config, error),
	started func(*node.Node) error) (err error) {
	// The broker's files and memory hold keys and records, so keep both from other users.
	cli.SetUmask()
	if err := cli.DisableCoreFiles(); err != nil {
		return fmt.Errorf("switch off core files: %w", err)
	}

	SetGC(a.Env)
	profiles, err := BeginProfiles(a.Env(ProfileEnv), c.NodeID)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, profiles.End()) }()

	level := new(slog.LevelVar)
	_ = level.UnmarshalText([]byte(c.LogLevel)) // checked with the rest of the configuration
	log := NewLogger(a, c.LogFormat, level)
	fail := FailStop(a, log) // ends the process at once, because a graceful stop could hang on a failed disk

	// Badger reports some fatal errors through the standard logger: see stdLogWriter.
	stdlog.SetFlags(0)
	stdlog.SetOutput(stdLogWriter{log, fail})

	if owner.Differs(c.DataDir) {
		if err := safefile.CheckTree(c.DataDir); err != nil {
			return cli.UsageError("node.data_dir: %w", err)
		}
		log.Warn("the broker is running as root on another user's data directory, and that user cannot open the new "+
			"files; restore their ownership with chown -R before that user runs the broker", "folder", c.DataDir)
	}

	o := NodeOptions(a.Version, c, log, fail)
	o.DroppedLogLines = a.QueueStderr().Dropped
	o.Limits.MemoryBytes = limitMemory(c.Limits.MemoryBytes, a.Env, log) // also limits the Go runtime
	if o.Issuer, err = c.Issuer(nil); err != nil {
		return err
	}

	var shared atomic.Pointer[[]string] // A reload replaces the list.
	shared.Store(new(c.SharedSettings(c)))
	o.SharedSettings = func() []string { return *shared.Load() }

	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	o.OnFailover = func() {
		log.Warn("this standby stops for waxwing cluster recover, and starts again after it")
		stop(errFailover)
	}

	keys := &keyLoader{log: log}
	if err := keys.load(ctx, c); err != nil {
		return err
	}
	stopWatching := tick.Start(ctx, keys.watch)
	defer stopWatching()
	o.Storage.Keys = &keys.ring

	// node.Start may wait for an encryption key that the node needs to catch up, so SIGHUP must load keys during the
	// start. The rest of such a reload needs the node, and is done once it runs.
	starting, endStarting := context.WithCancel(ctx)
	defer endStarting()
	var reloadPending atomic.Bool
	onSignal(starting, syscall.SIGHUP, func() {
		reloadPending.Store(true)
		c, err := reread()
		if err == nil {
			err = keys.load(ctx, c)
		}
		if err != nil {
			log.Error("reload failed; the previous settings stay in force", "error", err)
		}
	})

	n, err := node.Start(ctx, o)
	if err != nil {
		// A recovery may have interrupted the start. The caller must then get errFailover, to start the node again.
		return cmp.Or(failoverOf(ctx), StartError(err))
	}
	debug.FreeOSMemory() // replaying the raft log has held a whole segment in memory

	// The lock keeps the pending reload below from overlapping with one after a new signal.
	var reloading sync.Mutex
	reload := func() {
		reloading.Lock()
		defer reloading.Unlock()

		filesErr := n.Reload()
		next, err := reread()
		if err == nil {
			if changed := c.NeedRestart(next); len(changed) > 0 {
				log.Warn("these changes take effect only after a restart", "settings", strings.Join(changed, ","))
			}
			err = reloadConfig(ctx, n, level, keys, next)
		}
		if err == nil {
			shared.Store(new(c.SharedSettings(next)))
		}

		err = errors.Join(filesErr, err)
		n.ReportReload(err)
		if err != nil {
			log.Error("reload failed; the part named in the error keeps its previous settings; fix it and reload again",
				"error", err)
			return
		}
		log.Info("reload")
	}

	// Install the final handler before removing the one for the start, so that no signal is lost in between.
	onSignal(ctx, syscall.SIGHUP, reload)
	endStarting()
	if reloadPending.Load() {
		reload()
	}
	onSignal(ctx, syscall.SIGUSR1, freeMemory)

	r := ReadyOf(n, c.NodeID)
	log.Info("serving", "version", a.Version, "node", r.Node, "client", r.Client, "peer", r.Peer, "https", r.HTTPS,
		"kafka", r.Kafka, "policy", n.PolicyVersion())
	if started != nil {
		err = started(n)
	}
	if err == nil {
		err = launch.Announce(r, a.Env) // tells a parent, such as waxwing dev, that the node is ready
	}
	if err != nil {
		return errors.Join(err, n.Stop())
	}

	select {
	case <-ctx.Done():
		err = failoverOf(ctx)
	case <-n.Removed():
		err = StartError(datadir.ErrRemoved)
	}

	log.Info("stopping")
	if stopErr := n.Stop(); stopErr != nil && err == nil {
		return &cli.ExitError{Code: cli.ExitFailure, Err: fmt.Errorf("stop: %w", stopErr)}
	}
	return err
}

// failoverOf returns errFailover if that has ended ctx.
func failoverOf(ctx context.Context) error {
	if errors.Is(context.Cause(ctx), errFailover) {
		return errFailover
	}
	return nil
}

// onSignal calls handle at each signal, until ctx ends. It catches the signal from the moment it returns, so call it
// before the process announces that it serves.
func onSignal(ctx context.Context, s os.Signal, handle func()) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, s)
	go func() {
		defer signal.Stop(signals)
		for {
			select {
			case <-ctx.Done():
				return
			case <-signals:
				handle()
			}
		}
	}()
}

// reloadConfig applies the settings that can change while a node runs.
func reloadConfig(ctx context.Context, n *node.Node, level *slog.LevelVar, keys *keyLoader, c *config.Config) error {
	n.SetCRLURLs(c.CRLURLs)

	listErr := n.SetIssuers(c.Issuers) // first, because the list may have to allow the new CA
	authority, err := c.Issuer(n.Issuer())
	if err == nil {
		err = n.SetIssuer(authority, c.IssuerHosts)
	}
	return errors.Join(level.UnmarshalText([]byte(c.LogLevel)), listErr, err, keys.load(ctx, c))
}
