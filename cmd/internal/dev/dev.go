package dev

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/cmd/internal/serve"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/policy"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/storage"
)

// Names in a developer's broker.
const (
	TrustDomain    = "dev.waxwing.local"
	NodeName       = "dev"
	clientName     = "me"
	devContext     = "dev"
	defaultDir     = ".waxwing-dev"
	dataDir        = "data"
	certificateTTL = 365 * 24 * time.Hour
)

// options are the flags.
type options struct {
	dir, listen string
	listenGiven bool
	nodes       int
	noContext   bool
	archive     bool

	container      bool
	advertiseKafka string
}

// NewCommand returns `waxwing dev`.
func NewCommand(a *cli.App) *cobra.Command {
	var o options
	c := &cobra.Command{
		Use:   "dev",
		Short: "Run a development broker with generated certificates and an allow-all policy",
		Long: `Run a development broker on this machine. The command creates a CA and certificates, and grants all
permissions to every client of that CA. Topics are created on first publish. A context named "dev"
is saved and selected, so other commands need no connection flags.

The broker listens on localhost:7420 and stores all its state in the directory .waxwing-dev.
Applications connect with me.crt, me.key and roots.crt from .waxwing-dev/pki. Delete the directory
to start over. HTTPS is served on port 7422, and 'waxwing ui' opens the web UI. Kafka clients use
port 9093, unless that port is in use or --listen specifies a different port; the kcat commands
printed at startup show the actual port.

With --nodes 3, three broker processes run as a cluster on ports 7420, 7430 and 7440, using the
directory .waxwing-dev-3. If you kill one of them, the others keep running, and dev prints the
command to restart it.

With --archive, the brokers keep a one-hour archive in the "bucket" subdirectory, which enables
tiered topics. The option persists for that directory. Snapshots are then encrypted for its
archive.key.

With --container, in the Waxwing container image, a single broker listens on all addresses and
writes a client certificate to the directory mounted at /pki. See docs/guides/docker.md.

For application tests, use -o json --no-context --listen 127.0.0.1:0 and a temporary --dir. When the
brokers are ready, the command prints one line of JSON with their addresses and the paths of the
client's files.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			if err := checkFlags(c, o); err != nil {
				return err
			}

			if o.container {
				return explainPermission(runContainer(c.Context(), a, o))
			}

			o.listenGiven = c.Flags().Changed("listen")
			return runDev(c.Context(), a, o)
		},
	}

	c.Flags().StringVar(&o.dir, "dir", "",
		"directory for data and certificates (default .waxwing-dev, or .waxwing-dev-NODES)")
	c.Flags().StringVar(&o.listen, "listen", "127.0.0.1:"+cli.ClientPort,
		"client listener as HOST:PORT; must be a loopback address; port 0 selects a free port")
	c.Flags().IntVar(&o.nodes, "nodes", 1, "number of brokers: 1, 3 or 5")
	c.Flags().BoolVar(&o.noContext, "no-context", false,
		"do not save this broker as the default for other commands (the context 'dev')")
	c.Flags().BoolVar(&o.archive, "archive", false,
		"keep a continuous backup in a local directory; required for 'topic create --tiered'")
	c.Flags().BoolVar(&o.container, "container", false,
		"when run in a container: accept clients from the host and other containers")
	c.Flags().StringVar(&o.advertiseKafka, "advertise-kafka", defaultHostKafka,
		"with --container: the HOST:PORT at which port 9093 is published")
	return c
}

// checkFlags refuses the flags that would have no effect.
func checkFlags(c *cobra.Command, o options) error {
	if !o.container && c.Flags().Changed("advertise-kafka") {
		return cli.UsageError("--advertise-kafka needs --container")
	}

	for _, name := range []string{"dir", "listen", "nodes", "no-context", "output"} {
		if o.container && c.Flags().Changed(name) {
			return cli.UsageError("--%s does not work with --container, which runs one broker with fixed ports and files; "+
				"map them with Docker's -p and -v", name)
		}
	}
	return nil
}

// runDev prepares the data folder and runs the broker or the cluster.
func runDev(ctx context.Context, a *cli.App, o options) (err error) {
	if err := errors.Join(checkLoopback(o.listen), checkNodeCount(o.nodes)); err != nil {
		return err
	}

	cli.SetUmask()
	if o.dir, err = folder(o.dir, o.nodes); err != nil {
		return err
	}

	// Prepare may replace certificates, which the build that wrote a refused directory still needs.
	for _, name := range append(NodeNames(o.nodes), dataDir) {
		if err := cluster.CheckLayout(filepath.Join(o.dir, name), nil); err != nil {
			return err
		}
	}

	if !o.noContext && hasOwnContext(a) {
		a.Warnf("your own context %q stays as it is, so commands need flags to reach this broker", devContext)
		o.noContext = true
	}

	host, _, _ := net.SplitHostPort(o.listen) // It was checked above.
	files, err := Prepare(o.dir, NodeNames(o.nodes), host)
	if err == nil {
		err = files.prepareArchive(o.dir, o.archive)
	}
	if err != nil {
		return fmt.Errorf("prepare %s: %w", o.dir, err)
	}

	a.QueueStderr() // The log of a broker needs the queue, and the renewal must not find a.Stderr replaced.
	stop, err := files.startRenewal(ctx, a)
	if err != nil {
		return err
	}
	defer stop()

	// A cluster runs in child processes, so that the user can kill one. A single broker runs in this process.
	if o.nodes > 1 {
		return runCluster(ctx, a, o, files)
	}
	if _, err := os.Stat(filepath.Join(o.dir, nodesFile)); err == nil {
		return cli.UsageError("%s belongs to a cluster; start it with --nodes", o.dir)
	}
	return serveDev(ctx, a, o, files)
}

// hasOwnContext reports whether the user has given the name of dev's context to another cluster.
func hasOwnContext(a *cli.App) bool {
	contexts, err := a.LoadContexts()
	if err != nil {
		return false // Saving the context will report it.
	}

	entry, exists := contexts.Named[devContext]
	if !exists {
		return false
	}

	// The certificate of an earlier broker may be gone with its folder.
	chain, err := identity.ReadCertificates(entry.Cert)
	if err != nil {
		return filepath.Base(entry.Cert) != clientName+".crt"
	}
	return !slices.ContainsFunc(chain[0].URIs, func(id *url.URL) bool { return id.Host == TrustDomain })
}

// folder returns the absolute path of dir. If dir is empty, it creates the default folder.
func folder(dir string, nodes int) (string, error) {
	if dir != "" {
		return filepath.Abs(dir)
	}

	dir = defaultDir
	if nodes > 1 {
		dir += "-" + strconv.Itoa(nodes)
	}
	if err := safefile.MkdirPrivate(dir); err != nil {
		return "", fmt.Errorf("%w; choose another directory with --dir, or in Waxwing's image add --container", err)
	}
	return filepath.Abs(dir)
}

// explainPort says what to do if an error is about a port in use.
func explainPort(err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%w; stop the program that uses it, or choose another port with --listen", err)
	}
	return err
}

// noEnv is an empty environment.
func noEnv(string) string { return "" }

// serveDev runs a single broker in this process. Its settings are fixed, and the environment does not change them.
func serveDev(ctx context.Context, a *cli.App, o options, files *Files) error {
	self := launch.Node{ID: NodeName, Client: o.listen, Peer: "127.0.0.1:0", HTTPS: cli.HTTPSAddress(o.listen),
		Kafka: kafkaAddress(o.listen, 0)}
	c, err := config.Load("", noEnv, files.Settings(filepath.Join(o.dir, dataDir), self, nil, a.Flags.Verbose))
	if err != nil {
		return err
	}

	err = serve.Run(ctx, a, c, func() (*config.Config, error) { return c, nil }, func(n *node.Node) error {
		return files.introduce(a, o, []runningNode{{NodeName, os.Getpid(), n.ClientAddr(), n.HTTPSAddr(), n.KafkaAddr()}},
			"Broker on "+n.ClientAddr()+". ^C stops it.")
	})
	if errors.Is(err, storage.ErrDiskTooSmall) {
		err = fmt.Errorf("%w; but 'waxwing dev' cannot change these settings, so choose a directory on a larger "+
			"disk with --dir",
			err)
	}
	return explainPort(err)
}

// A developer's disk is often large and nearly full, so these replace the defaults that follow from its size.
const (
	GuardBytes   = 128 << 20
	segmentBytes = 32 << 20
)

// runningNode is a broker in the output for -o json.
type runningNode struct {
	ID     string `json:"id"`
	PID    int    `json:"pid"`
	Client string `json:"client"`
	HTTPS  string `json:"https"`
	Kafka  string `json:"kafka"`
}

// introduce saves and selects the context "dev", unless --no-context is set. Then it prints a text about the brokers
// and what to try next or, with -o json, their addresses and the client's files.
func (f *Files) introduce(a *cli.App, o options, nodes []runningNode, text string) error {
	var servers, kafka []string
	for _, n := range nodes {
		servers = append(servers, n.Client)
		kafka = append(kafka, n.Kafka)
	}

	// Without a context, the printed commands need all connection flags.
	program := invocation()
	if o.noContext {
		program += fmt.Sprintf(" -s %s --cert %s --key %s --ca %s", strings.Join(servers, ","), quote(f.ClientCert),
			quote(f.ClientKey), quote(f.Roots))
	} else {
		text += ` The context "dev" is selected.`
		entry := cli.ContextEntry{Servers: servers, Cert: f.ClientCert, Key: f.ClientKey, CA: f.Roots}
		if err := a.SaveContext(devContext, entry); err != nil {
			return err
		}
	}

	// The JSON is a single line, so that a program can read it while dev keeps running.
	if a.Flags.Output == "json" {
		return json.NewEncoder(a.Stdout).Encode(map[string]any{"servers": servers, "cert": f.ClientCert,
			"key": f.ClientKey, "ca": f.Roots, "dir": o.dir, "nodes": nodes})
	}

	kcat, err := f.kcatCommands(strings.Join(kafka, ","))
	if err != nil {
		return err
	}

	a.Infof("Data and certificates are in %s.", filepath.Dir(f.Policy))
	a.Infof("%s Try in other terminals:", text)
	a.QueueStderr().Await() // Otherwise the commands on standard output could overtake these lines.

	curl := fmt.Sprintf("curl --cert %s --key %s --cacert %s %s", quote(f.ClientCert), quote(f.ClientKey), quote(f.Roots),
		quote("https://"+nodes[0].HTTPS+"/v1/topics/greetings.en/records"))
	_, err = fmt.Fprintf(a.Stdout, "%s sub 'greetings.>'\necho hello | %s pub greetings.en\n%s\n%s", program, program,
		curl, kcat)
	return err
}

// invocation returns the command with which a shell in any folder starts this program.
func invocation() string {
	self, err := os.Executable()
	if err != nil {
		return "waxwing"
	}
	if found, err := exec.LookPath("waxwing"); err == nil && cli.SameFile(self, found) {
		return "waxwing"
	}
	return quote(self)
}

// quote makes s one word for a shell.
func quote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// checkLoopback allows only loopback addresses, because everybody may do everything.
func checkLoopback(listen string) error {
	host, _, err := net.SplitHostPort(listen)
	if err != nil {
		return cli.UsageError("--listen %q is not HOST:PORT: %w", listen, err)
	}
	if ip := net.ParseIP(host); host != "localhost" && (ip == nil || !ip.IsLoopback()) {
		return cli.UsageError("--listen %q: dev allows everything, so it only listens on loopback addresses; for others "+
			"use 'waxwing serve', or in Waxwing's image 'dev --container'", listen)
	}
	return nil
}

// Files are the files of a developer's broker.
type Files struct {
	Roots, Policy         string
	ClientCert, ClientKey string
	Brokers               map[string]renew.Files // by node
	Issuer, Passphrase    string                 // set by startRenewal

	authority *ca.Authority
	archive   map[string]string // the settings of the archive; set by prepareArchive
	shared    *clientFolder     // gets a copy of the client's files; nil outside a container
}

// NodeNames returns the names of count nodes.
func NodeNames(count int) []string {
	if count == 1 {
		return []string{NodeName}
	}
	var names []string
	for i := range count {
		names = append(names, fmt.Sprintf("%s-%d", NodeName, i+1))
	}
	return names
}

// Prepare creates the CA, the certificates and the policy for the named nodes in dir. It keeps the files that exist,
// but replaces certificates that expire soon. The nodes' certificates are for loopback and for hosts.
func Prepare(dir string, names []string, hosts ...string) (*Files, error) {
	pki := filepath.Join(dir, "pki")
	if err := safefile.MkdirPrivate(dir); err != nil {
		return nil, err
	}

	authority, err := ca.Open(pki)
	if errors.Is(err, os.ErrNotExist) {
		authority, err = ca.Init(pki, TrustDomain)
	}
	if err != nil {
		return nil, err
	}
	if authority.TrustDomain != TrustDomain {
		return nil, cli.UsageError("%s has the CA of another trust domain, %s; choose another directory with --dir",
			pki, authority.TrustDomain)
	}

	f := &Files{Roots: filepath.Join(pki, ca.RootsFile), Policy: filepath.Join(dir, "policy.yaml"),
		ClientCert: filepath.Join(pki, clientName+".crt"), ClientKey: filepath.Join(pki, clientName+".key"),
		Brokers: map[string]renew.Files{}, authority: authority}
	for _, name := range names {
		own := renew.Files{Cert: filepath.Join(pki, name+".crt"), Key: filepath.Join(pki, name+".key")}
		f.Brokers[name] = own
		broker := ca.Request{Name: name, Role: identity.RoleBroker, DNS: []string{"localhost"},
			IPs: []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback}, TTL: certificateTTL}
		for _, host := range hosts {
			ip := net.ParseIP(host)
			if ip == nil && !slices.Contains(broker.DNS, host) {
				broker.DNS = append(broker.DNS, host)
			} else if ip != nil && !slices.ContainsFunc(broker.IPs, ip.Equal) {
				broker.IPs = append(broker.IPs, ip)
			}
		}

		if err := issueIfDue(authority, broker, own); err != nil {
			return nil, err
		}
	}

	return f, errors.Join(f.renewClient(context.Background()), writeOnce(f.Policy, policy.Dev(TrustDomain)))
}

// writeOnce writes a file unless it exists: the developer may have changed it.
func writeOnce(name string, text []byte) error {
	if _, err := os.Stat(name); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return ca.WriteFile(name, text, 0o600)
}
