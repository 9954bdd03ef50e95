package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client/clientconfig"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/workload"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/secret"
)

// The settings of a connection. The Go client reads them, too.
type (
	ContextEntry = clientconfig.Entry
	Contexts     = clientconfig.Contexts
	Target       = clientconfig.Target
)

// Who may read the file of a private key.
const (
	KeyModePrivate = clientconfig.KeyModePrivate
	KeyModeAny     = clientconfig.KeyModeAny
)

// LoadContexts reads the file. A missing file means no contexts.
func (a *App) LoadContexts() (*Contexts, error) {
	c, err := clientconfig.Load(a.Env)
	return c, contextError(err)
}

// contextError adds the exit code to an error of package clientconfig.
func contextError(err error) error {
	if _, unreadable := errors.AsType[*os.PathError](err); unreadable || err == nil {
		return err
	}
	if errors.Is(err, clientconfig.ErrNoContext) {
		return &ExitError{ExitNotFound, err}
	}
	return UsageError("%w", err)
}

// changeContexts reads the file of contexts, applies change, and replaces the file atomically. If change fails, nothing
// is written. Only the file's owner can read it.
func (a *App) changeContexts(change func(*Contexts) error) error {
	c, err := a.LoadContexts()
	if err != nil {
		return err
	}
	if err := change(c); err != nil {
		return contextError(err)
	}

	name, err := clientconfig.File(a.Env)
	if err != nil {
		return err
	}
	if err := safefile.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return fmt.Errorf("save contexts: %w", err)
	}

	text, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}

	// The contexts hold no secret, and those of `dev --container` are shared with other users.
	mode := os.FileMode(0o600)
	if info, err := os.Stat(name); err == nil {
		mode |= info.Mode() & 0o044
	}

	if err := ca.WriteFile(name, append(text, '\n'), mode); err != nil {
		return fmt.Errorf("save contexts: %w", err)
	}
	return nil
}

// SaveContext adds or replaces one context and selects it.
func (a *App) SaveContext(name string, e ContextEntry) error {
	return a.changeContexts(func(c *Contexts) error {
		c.Named[name], c.Current = e, name
		return nil
	})
}

// SaveContextIn is SaveContext for the contexts that WAXWING_CONFIG_DIR=dir selects.
func SaveContextIn(dir, name string, e ContextEntry) error {
	there := App{Env: func(key string) string { return map[string]string{"WAXWING_CONFIG_DIR": dir}[key] }}
	return there.SaveContext(name, e)
}

// NewContextCommand returns `waxwing context`. A context is a named set of connection settings in a local file.
func NewContextCommand(a *App) *cobra.Command {
	var renews bool
	add := &cobra.Command{Use: "add NAME",
		Short: "Add or replace a context (set -s, --cert, --key and --ca), and select it",
		Args:  Args(cobra.ExactArgs(1)),
		RunE:  func(_ *cobra.Command, args []string) error { return a.contextAdd(args[0], renews) }}
	add.Flags().BoolVar(&renews, "renew", false,
		"renew the certificate automatically when a command finds it due for renewal")

	ls := &cobra.Command{Use: "ls", Short: "List the contexts (saved broker addresses and certificates)",
		Args: Args(cobra.NoArgs),
		RunE: func(*cobra.Command, []string) error {
			return a.contextList()
		}}

	use := &cobra.Command{Use: "use NAME", Short: "Select the context that commands use by default",
		Args:              Args(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeContexts,
		RunE:              func(_ *cobra.Command, args []string) error { return a.contextUse(args[0]) }}

	show := &cobra.Command{Use: "show [NAME]", Short: "Show the effective connection settings and the source of each",
		Args: Args(cobra.MaximumNArgs(1)), ValidArgsFunction: a.completeContexts,
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) == 1 {
				a.Flags.Context = args[0]
			}
			return a.contextShow()
		}}

	rm := &cobra.Command{Use: "rm NAME", Short: "Remove a context (saved connection settings)",
		Args:              Args(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeContexts,
		RunE:              func(_ *cobra.Command, args []string) error { return a.contextRemove(args[0]) }}
	return CommandGroup("context", "Manage named connection settings (servers and certificates)", add, ls, use, show,
		rm)
}

func (a *App) completeContexts(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	c, err := a.LoadContexts()
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	return slices.Sorted(maps.Keys(c.Named)), cobra.ShellCompDirectiveNoFileComp
}

// contextAdd saves the global connection flags as a context, and selects it.
func (a *App) contextAdd(name string, renews bool) error {
	f := &a.Flags
	hasIdentity := f.workloadAPI != "" || f.Cert != "" && f.Key != "" && f.CA != ""
	if len(f.Servers) == 0 || !hasIdentity {
		return UsageError("context add: -s, --cert, --key and --ca are required, or -s and --workload-api")
	}

	e := ContextEntry{Servers: f.Servers, ServerName: f.serverName, TrustDomain: f.trustDomain, KeyMode: f.keyMode,
		WorkloadAPI: f.workloadAPI, Discovery: f.discovery, Renew: renews}
	if f.workloadAPI != "" {
		if f.Cert+f.Key+f.CA != "" || renews {
			return UsageError("context add: --workload-api replaces --cert, --key, --ca and --renew; omit them")
		}
		if err := workload.CheckAddress(f.workloadAPI); err != nil {
			return UsageError("context add: --workload-api: %w", err)
		}
		return a.saveAndReport(name, e)
	}

	if err := secret.CheckFile(f.Key); err != nil {
		return UsageError("context add: --key: %w", err)
	}

	// Store absolute paths, so that the context works from any folder.
	for _, file := range []struct {
		from string
		to   *string
	}{{f.Cert, &e.Cert}, {f.Key, &e.Key}, {f.CA, &e.CA}} {
		path, err := filepath.Abs(file.from)
		if err != nil {
			return err
		}
		if _, err := os.Stat(path); err != nil {
			return UsageError("context add: %w", err)
		}
		*file.to = path
	}

	return a.saveAndReport(name, e)
}

// saveAndReport is SaveContext, and says what that has changed.
func (a *App) saveAndReport(name string, e ContextEntry) error {
	before, err := a.LoadContexts()
	if err != nil {
		return err
	}
	if err := a.SaveContext(name, e); err != nil {
		return err
	}

	selected := "selected it"
	if before.Current != "" && before.Current != name {
		selected += " instead of " + before.Current
	}

	old, existed := before.Named[name]
	if !existed {
		a.Infof("added context %s, and %s", name, selected)
		return nil
	}

	a.Infof("replaced context %s, and %s", name, selected)
	for _, field := range []struct{ name, old, new string }{
		{"servers", strings.Join(old.Servers, ","), strings.Join(e.Servers, ",")},
		{"cert", old.Cert, e.Cert},
		{"key", old.Key, e.Key},
		{"ca", old.CA, e.CA},
		{"server_name", old.ServerName, e.ServerName},
		{"server_trust_domain", old.TrustDomain, e.TrustDomain},
		{"key_mode", old.KeyMode, e.KeyMode},
		{"workload_api", old.WorkloadAPI, e.WorkloadAPI},
		{"discovery", old.Discovery, e.Discovery},
		{"renew", YesNo(old.Renew), YesNo(e.Renew)},
	} {
		if field.old != field.new {
			a.Infof("  %s: %v (was %v)", field.name, OrDash(field.new), OrDash(field.old))
		}
	}
	return nil
}

func (a *App) contextList() error {
	c, err := a.LoadContexts()
	if err != nil {
		return err
	}

	type row struct {
		Name    string `json:"name"`
		Current bool   `json:"current"`
		ContextEntry
	}

	rows := []row{}
	t := &Table{
		Head:     []string{"CURRENT", "NAME", "SERVERS", "CERT"},
		Optional: []string{"CERT"},
	}
	for _, name := range slices.Sorted(maps.Keys(c.Named)) {
		r := row{name, name == c.Current, c.Named[name]}
		star := ""
		rows = append(rows, r)
		if r.Current {
			star = "*"
		}
		t.Add(star, r.Name, strings.Join(r.Servers, ","), cmp.Or(r.Cert, r.WorkloadAPI))
	}

	return a.Print(rows, t)
}

func (a *App) contextUse(name string) error {
	return a.changeContexts(func(c *Contexts) error {
		_, err := c.Get(name)
		c.Current = name
		return err
	})
}

func (a *App) contextRemove(name string) error {
	wasSelected := false
	err := a.changeContexts(func(c *Contexts) error {
		_, err := c.Get(name)
		delete(c.Named, name)
		wasSelected = c.Current == name
		if wasSelected {
			c.Current = ""
		}
		return err
	})

	if err == nil && wasSelected {
		a.Infof("removed context %s; no context is selected", name)
	}
	return err
}

// ResolveTarget chooses each value; see clientconfig.Contexts.Resolve.
func (a *App) ResolveTarget() (*Target, error) {
	c, err := a.LoadContexts()
	if err != nil {
		return nil, err
	}
	f := &a.Flags
	t, err := c.Resolve(f.Context, a.Env, ContextEntry{Servers: f.Servers, Cert: f.Cert, Key: f.Key, CA: f.CA,
		ServerName: f.serverName, TrustDomain: f.trustDomain, KeyMode: f.keyMode, WorkloadAPI: f.workloadAPI,
		Discovery: f.discovery})
	return t, contextError(err)
}

func (a *App) contextShow() error {
	target, err := a.ResolveTarget()
	if err != nil {
		return err
	}

	a.warnOfTarget(target)
	target = target.WithoutPEM()
	t := &Table{Head: []string{"SETTING", "VALUE", "ORIGIN"}}
	for _, row := range []struct {
		name string
		v    clientconfig.Value
	}{
		{"servers", target.Servers},
		{"cert", target.Cert},
		{"key", target.Key},
		{"ca", target.CA},
		{"server_name", target.ServerName},
		{"server_trust_domain", target.TrustDomain},
		{"key_mode", target.KeyMode},
		{"workload_api", target.WorkloadAPI},
		{"discovery", target.Discovery},
	} {
		t.Add(row.name, OrDash(row.v.Value), OrDash(row.v.Origin))
	}
	return a.Print(target, t)
}
