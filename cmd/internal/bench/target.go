package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/bench"
	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/cmd/internal/dev"
	"github.com/waxwing-mq/waxwing/cmd/internal/serve"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/storage"
)

// openTarget connects to existing brokers or starts new ones. The returned function stops the brokers that were
// started, and removes their data. handshakes says that the scenario measures handshakes.
func openTarget(ctx context.Context, a *cli.App, f *runFlags, handshakes bool) (*bench.Target, func() error, error) {
	// The current context may be a production cluster, so it gets the load only if the user names it.
	namedByFlag := f.against != "" || len(a.Flags.Servers) > 0 || a.Flags.Context != ""
	namedByEnv := a.Env("WAXWING_SERVER") != "" || a.Env("WAXWING_CONTEXT") != ""
	if !namedByFlag && !namedByEnv {
		f.against = "dev3" // three new brokers on this machine
	}

	if err := f.chooseDelayed(handshakes); err != nil {
		return nil, nil, err
	}
	if f.profile != "" {
		var err error
		if f.profile, err = filepath.Abs(f.profile); err != nil {
			return nil, nil, cli.UsageError("--profile: %w", err)
		}
	}

	err := announceTarget(a, f)
	if err != nil {
		return nil, nil, err
	}

	target, stop, err := startBrokers(ctx, a, f)
	if err != nil {
		return nil, nil, err
	}

	if slices.Contains(f.delayOn, "clients") {
		target.Client.Dialer = launch.Delay(f.delay).Dial
		target.ClientDelay = f.delay
	}
	if f.delay > 0 {
		target.Delay = f.delay.String()
		target.Notes = append(target.Notes, fmt.Sprintf("the connections of %s have an added round trip of %v; "+
			"the client's process relays them", strings.Join(f.delayOn, " and "), f.delay))
	}

	if f.profile == "" {
		return target, stop, nil
	}

	target.Notes = append(target.Notes, "profiling was on, which reduces performance")
	p, err := serve.BeginProfiles(f.profile, "client") // with --against self, this also profiles the broker
	if err != nil {
		return nil, nil, errors.Join(err, stop())
	}
	return target, func() error { return errors.Join(p.End(), stop()) }, nil
}

// ownTargets describes the values of --against for which the benchmark starts brokers.
var ownTargets = map[string]string{
	"dev1": "one temporary broker on this machine",
	"dev3": "three temporary brokers on this machine",
	"self": "a temporary broker in this process",
}

// announceTarget says which brokers are about to be measured, and which flags do not apply to them.
func announceTarget(a *cli.App, f *runFlags) error {
	description, own := ownTargets[f.against]
	if own {
		a.Infof("target: %s, %s", f.against, description)

		configured, err := a.ResolveTarget()
		if err == nil && configured.Context != "" {
			a.Infof("to measure your configured cluster instead, use --against %s", configured.Context)
		} else {
			a.Infof("to measure existing brokers instead, use --against CONTEXT, or -s HOST:PORT alone")
		}
	} else {
		// Resolve the context on a copy, so that the warnings below still see the user's own --context.
		chosen := *a
		chosen.Flags.Context = cmp.Or(f.against, a.Flags.Context)
		configured, err := chosen.ResolveTarget()
		if err != nil {
			return err
		}
		a.Infof("target: %s (%s)", configured.Servers.Value, configured.Servers.Origin)
	}

	warnIf := func(unused bool, flag string) {
		if unused {
			a.Warnf("%s has no effect with this target; see: waxwing bench --help", flag)
		}
	}
	warnIf(own && len(a.Flags.Servers) > 0, "--server")
	warnIf(own && a.Flags.Cert != "", "--cert")
	warnIf(own && len(f.metrics) > 0, "--metrics")
	warnIf(!own && f.dir != "", "--dir")
	warnIf(f.against != "" && a.Flags.Context != "" && a.Flags.Context != f.against, "--context")

	return nil
}

// delayMax is the largest --delay. With more, nodes would not keep a leader at the default election timeout.
const delayMax = 300 * time.Millisecond

// chooseDelayed checks --delay, and sets the default of --delay-on.
func (f *runFlags) chooseDelayed(handshakes bool) error {
	if f.delay < 0 || f.delay > delayMax || f.delay == 0 && len(f.delayOn) > 0 {
		return cli.UsageError("--delay %v: give a round trip of up to %v, such as 10ms", f.delay, delayMax)
	}

	cluster := f.against == "dev3"
	if f.delay > 0 && len(f.delayOn) == 0 {
		if cluster {
			f.delayOn = []string{"nodes"}
		}
		if !cluster || handshakes {
			f.delayOn = append(f.delayOn, "clients")
		}
	}

	for _, on := range f.delayOn {
		if on != "clients" && (on != "nodes" || !cluster) {
			return cli.UsageError("--delay-on %s: choose clients, or nodes with --against dev3", on)
		}
	}
	return nil
}

func startBrokers(ctx context.Context, a *cli.App, f *runFlags) (_ *bench.Target, stop func() error, err error) {
	switch f.against {
	case "dev1":
		return startCluster(ctx, a, f, 1)
	case "dev3":
		return startCluster(ctx, a, f, 3)
	case "self":
		return startInProcess(ctx, a, f)
	case "":
	default:
		a.Flags.Context = f.against
	}

	target, err := contextTarget(a, f)
	return target, func() error { return nil }, err
}

// contextTarget measures existing brokers, which the context names.
func contextTarget(a *cli.App, f *runFlags) (*bench.Target, error) {
	o, err := a.ClientOptions()
	if err != nil {
		return nil, err
	}

	// A result names the servers that were measured, so no others may take their place.
	o.DisableDiscovery = true

	// Addresses in a flag override those of the context.
	name := a.Flags.Context
	if name == "" || len(a.Flags.Servers) > 0 {
		name = strings.Join(o.Servers, ",")
	}

	target := &bench.Target{Name: name, Client: o, SameMachine: f.sameMachine || onThisMachine(o.Servers)}
	for _, address := range f.metrics {
		m, err := newMetrics(o, address)
		if err != nil {
			return nil, err
		}
		target.Nodes = append(target.Nodes, bench.Node{ID: address, Usage: m.usage, Handshakes: m.handshakes})
	}
	return target, nil
}

// onThisMachine reports whether any of the servers runs on this machine. If a lookup fails, it assumes that none does.
func onThisMachine(servers []string) bool {
	own, err := net.InterfaceAddrs()
	if err != nil {
		return false
	}

	for _, s := range servers {
		host, _, err := net.SplitHostPort(s)
		if err != nil {
			host = s
		}

		ips, err := net.LookupIP(host)
		if err != nil {
			return false
		}

		for _, ip := range ips {
			if ip.IsLoopback() {
				return true
			}
			for _, o := range own {
				if n, ok := o.(*net.IPNet); ok && n.IP.Equal(ip) {
					return true
				}
			}
		}
	}

	return false
}

// newDir creates the data folder for brokers of a bench.
func newDir(f *runFlags) (string, error) {
	cli.SetUmask()
	dir, err := os.MkdirTemp(f.dir, "waxwing-bench-")
	if err != nil {
		return "", cli.UsageError("--dir: %w", err)
	}
	return filepath.Abs(dir)
}

// limits are higher for brokers of a bench: all connections have the same identity, and some scenarios create storms of
// connections.
var limits = map[string]string{
	"limits.connections":              "100000",
	"limits.connections_per_identity": "100000",
	"limits.connects_per_second":      "1000000",
	"limits.handshakes_per_second":    "1000000",
	"limits.handshakes_at_once":       "4096",
}

// notesOf list how the brokers of a bench differ from production.
func notesOf(dir string) []string {
	notes := []string{"the limits for connections and handshakes are raised, because all clients have the same identity"}
	if fs := fileSystem(dir); fs != "" {
		notes = append(notes, "data is on "+fs)
		if fs == "tmpfs" || fs == "ramfs" {
			notes = append(notes, "this file system is in memory, so fsync costs nothing; set --dir to a directory on a disk")
		}
	}
	return notes
}

// fileSystem returns the file system type of a folder, or "" if that is not known.
func fileSystem(dir string) (kind string) {
	text, err := safefile.ReadFile("/proc/self/mounts")
	if err != nil {
		return ""
	}

	// Each line has a device, a mount point and a type. The longest mount point that contains dir wins. Among equal ones
	// the last wins, because it hides the earlier mounts.
	longest := -1
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line)
		if len(fields) < 3 {
			continue
		}

		mountPoint := fields[1]
		containsDir := mountPoint == "/" || dir == mountPoint || strings.HasPrefix(dir, mountPoint+"/")
		if containsDir && len(mountPoint) >= longest {
			kind, longest = fields[2], len(mountPoint)
		}
	}
	return kind
}

// startCluster starts count brokers as child processes, in a temporary folder, and waits until they serve. The returned
// function stops them and removes the folder. After an error, that is already done.
func startCluster(ctx context.Context, a *cli.App, f *runFlags, count int) (_ *bench.Target, _ func() error,
	err error) {
	dir, err := newDir(f)
	if err != nil {
		return nil, nil, err
	}

	var nodes []*brokerNode
	var ports launch.Ports // they stay reserved, so that a killed node can restart at the same address
	stopRelays := func() {}
	stop := func() error {
		defer ports.Close()
		defer stopRelays()
		var running []*launch.Process
		for _, n := range nodes {
			running = append(running, n.process)
		}
		dev.StopAll(running)
		return os.RemoveAll(dir)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, stop())
		}
	}()

	files, err := dev.Prepare(dir, dev.NodeNames(count))
	if err != nil {
		return nil, nil, fmt.Errorf("prepare %s: %w", dir, err)
	}

	// To delay the traffic between the nodes, they reach each other through relays in this process.
	members, err := dev.ReservePorts("127.0.0.1:0", count, &ports)
	if err == nil && slices.Contains(f.delayOn, "nodes") {
		stopRelays, err = launch.Delay(f.delay).Separate(members)
	}
	if err != nil {
		return nil, nil, err
	}

	for _, m := range members {
		env := []string{serve.ProfileEnv + "=" + f.profile}
		for key, value := range settings(dir, m, members, files) {
			env = append(env, config.Env(key)+"="+value)
		}

		// In its own process group a broker does not get the terminal's ^C, so it runs until stop is called.
		n := &brokerNode{options: launch.Options{Args: []string{"serve"}, Env: env, OwnGroup: true}}
		if a.Flags.Verbose {
			n.options.Stderr = a.Stderr
		}
		if err := n.spawn(); err != nil {
			return nil, nil, err
		}
		nodes = append(nodes, n)
	}

	target := &bench.Target{Name: fmt.Sprintf("dev%d: brokers started on this machine", count), Own: true,
		SameMachine: true, Notes: notesOf(dir)}
	target.Client, target.StartBaseline = devClientOptions(files), startBaseline(a, files, members[0].ID)
	target.StartProbe = func(ctx context.Context, every time.Duration) (func(context.Context) (*bench.Result, error),
		error) {
		return startProbe(ctx, f, target.Client, every)
	}

	// Wait only after all nodes were started, because a node is not ready until a majority runs.
	for _, n := range nodes {
		if err := n.awaitReady(ctx, target.Client); err != nil {
			return nil, nil, err
		}
		target.Client.Servers = append(target.Client.Servers, n.process.Ready.Client)
		target.Nodes = append(target.Nodes, n.describe(target.Client))
	}
	return target, stop, nil
}

// brokerNode is a broker that a bench started and may kill and restart. One goroutine at a time uses it.
type brokerNode struct {
	options launch.Options
	process *launch.Process
	metrics *metrics
}

// spawn starts the process without waiting.
func (n *brokerNode) spawn() error {
	p, err := launch.Spawn(n.options)
	if err == nil {
		n.process = p
	}
	return err
}

// awaitReady waits until the broker serves. Its HTTPS port changes with each start.
func (n *brokerNode) awaitReady(ctx context.Context, o client.Options) (err error) {
	if err = n.process.AwaitReady(ctx); err == nil {
		n.metrics, err = newMetrics(o, n.process.Ready.HTTPS)
	}
	return err
}

// describe returns the functions with which a bench measures the broker, kills it and starts it again.
func (n *brokerNode) describe(o client.Options) bench.Node {
	return bench.Node{ID: n.process.Ready.Node, Addr: n.process.Ready.Client,
		Usage:      func(ctx context.Context) (bench.Usage, error) { return usageOf(n.process.PID(), n.metrics)(ctx) },
		TrimMemory: func(ctx context.Context) (uint64, error) { return n.metrics.trimMemory(ctx, n.process) },
		Handshakes: func(ctx context.Context) (full, resumed uint64, err error) { return n.metrics.handshakes(ctx) },
		Kill:       func() { n.process.Kill() },
		Restart: func(ctx context.Context) error {
			if err := n.spawn(); err != nil {
				return err
			}
			return n.awaitReady(ctx, o)
		},
	}
}

// devClientOptions returns the developer's client options, without servers.
func devClientOptions(f *dev.Files) client.Options {
	return client.Options{CertFile: f.ClientCert, KeyFile: f.ClientKey, CAFile: f.Roots, DialTimeout: time.Minute,
		RequestTimeout: time.Minute}
}

// settings returns the configuration of one broker.
func settings(dir string, n launch.Node, all []launch.Node, f *dev.Files) map[string]string {
	s := f.Settings(filepath.Join(dir, n.ID), n, all, false)
	maps.Copy(s, limits)
	s["storage.segment_bytes"] = "0" // as in production, not the small segments of dev
	s["storage.guard_bytes"] = fmt.Sprint(storage.GuardMin(storage.SegmentBytesDefault))
	return s
}

// startInProcess starts a single broker in this process, in a temporary folder. stop ends the broker and removes the
// folder.
func startInProcess(ctx context.Context, a *cli.App, f *runFlags) (_ *bench.Target, stop func() error, err error) {
	dir, err := newDir(f)
	if err != nil {
		return nil, nil, err
	}

	remove := func() error { return os.RemoveAll(dir) }
	files, err := dev.Prepare(dir, dev.NodeNames(1))
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("prepare %s: %w", dir, err), remove())
	}

	member := launch.Node{ID: dev.NodeName, Client: "127.0.0.1:0", Peer: "127.0.0.1:0"}
	c, err := config.Load("", a.Env, settings(dir, member, nil, files))
	if err != nil {
		return nil, nil, errors.Join(err, remove())
	}

	serve.SetGC(a.Env)
	log := slog.New(slog.DiscardHandler)
	if a.Flags.Verbose {
		log = serve.NewLogger(a, c.LogFormat, new(slog.LevelVar))
	}

	// ^C ends ctx, but the broker must run until the benchmark has finished and calls stop.
	n, err := node.Start(context.WithoutCancel(ctx), serve.NodeOptions(a.Version, c, log, serve.FailStop(a, log)))
	if err != nil {
		return nil, nil, errors.Join(serve.StartError(err), remove())
	}

	r := serve.ReadyOf(n, c.NodeID)
	target := &bench.Target{Name: "self: a broker in the benchmark process", Client: devClientOptions(files), Own: true,
		SameMachine: true, OneProcess: true, Notes: notesOf(dir)}
	target.Client.Servers, target.StartBaseline = []string{r.Client}, startBaseline(a, files, dev.NodeName)
	m, err := newMetrics(target.Client, r.HTTPS)
	if err != nil {
		return nil, nil, errors.Join(err, n.Stop(), remove())
	}

	target.Nodes = []bench.Node{{ID: r.Node, Addr: r.Client, Usage: usageOf(os.Getpid(), m), Handshakes: m.handshakes}}
	return target, func() error { return errors.Join(n.Stop(), remove()) }, nil
}
