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

	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/workload"
	"github.com/waxwing-mq/waxwing/internal/format"
)

// ContextEntry is a named set of servers and certificates.
type ContextEntry struct {
	Servers    []string `json:"servers"`
	Cert       string   `json:"cert"`
	Key        string   `json:"key"`
	CA         string   `json:"ca"`
	ServerName string   `json:"server_name,omitempty"`

	TrustDomain string `json:"server_trust_domain,omitempty"`
	KeyMode     string `json:"key_mode,omitempty"`
	WorkloadAPI string `json:"workload_api,omitempty"`
}

// Who may read the file of a private key.
const (
	KeyModePrivate = "private" // its owner and group; the default
	KeyModeAny     = "any"     // everybody
)

// Contexts is the file of contexts. It also says which one is selected.
type Contexts struct {
	Version int                     `json:"version"`
	Current string                  `json:"current"`
	Named   map[string]ContextEntry `json:"contexts"`
}

const contextsVersion = 1

// contextsFile is contexts.json in the user's config folder, or in $WAXWING_CONFIG_DIR.
func (a *App) contextsFile() (string, error) {
	if dir := a.Env("WAXWING_CONFIG_DIR"); dir != "" {
		return filepath.Join(dir, "contexts.json"), nil
	}
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("find the folder of contexts: %w; set WAXWING_CONFIG_DIR", err)
	}
	return filepath.Join(dir, "waxwing", "contexts.json"), nil
}

// LoadContexts reads the file. A missing file means no contexts.
func (a *App) LoadContexts() (*Contexts, error) {
	c := &Contexts{Version: contextsVersion, Named: map[string]ContextEntry{}}
	name, err := a.contextsFile()
	if err != nil { // without a home folder there are no contexts; flags and environment may say everything
		return c, nil
	}
	text, err := os.ReadFile(name)
	if errors.Is(err, os.ErrNotExist) {
		return c, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read contexts: %w", err)
	}
	err = json.Unmarshal(text, c)
	if newer := format.Configuration.Check(c.Version); newer != nil { // first: other fields may have changed
		return nil, UsageError("%s: %w", name, newer)
	}
	if err != nil {
		return nil, UsageError("%s: %w; correct or remove the file", name, err)
	}
	if c.Version != contextsVersion {
		return nil, UsageError("%s: format version %d, this program knows %d", name, c.Version, contextsVersion)
	}
	if c.Named == nil {
		c.Named = map[string]ContextEntry{}
	}
	return c, nil
}

// SaveContexts replaces the file atomically. Only its owner can read it.
func (a *App) SaveContexts(c *Contexts) error {
	name, err := a.contextsFile()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return fmt.Errorf("save contexts: %w", err)
	}
	text, err := json.MarshalIndent(c, "", "  ")
	if err != nil {
		return err
	}
	if err := ca.WriteFile(name, append(text, '\n'), 0o600); err != nil {
		return fmt.Errorf("save contexts: %w", err)
	}
	return nil
}

// SaveContext adds or replaces one context and selects it.
func (a *App) SaveContext(name string, e ContextEntry) error {
	c, err := a.LoadContexts()
	if err != nil {
		return err
	}
	c.Named[name], c.Current = e, name
	return a.SaveContexts(c)
}

func NewContextCommand(a *App) *cobra.Command {
	add := &cobra.Command{Use: "add NAME",
		Short: "Add or replace a context (set -s, --cert, --key and --ca), and select it",
		Args:  Args(cobra.ExactArgs(1)),
		RunE:  func(_ *cobra.Command, list []string) error { return a.contextAdd(list[0]) }}
	ls := &cobra.Command{Use: "ls", Short: "List the contexts", Args: Args(cobra.NoArgs),
		RunE: func(*cobra.Command, []string) error {
			return a.contextList()
		}}
	use := &cobra.Command{Use: "use NAME", Short: "Select the context that commands use by default",
		Args:              Args(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeContexts,
		RunE:              func(_ *cobra.Command, list []string) error { return a.contextUse(list[0]) }}
	show := &cobra.Command{Use: "show [NAME]", Short: "Show the settings in use and where each one comes from",
		Args: Args(cobra.MaximumNArgs(1)), ValidArgsFunction: a.completeContexts,
		RunE: func(_ *cobra.Command, list []string) error {
			if len(list) == 1 {
				a.Flags.Context = list[0]
			}
			return a.contextShow()
		}}
	rm := &cobra.Command{Use: "rm NAME", Short: "Remove a context", Args: Args(cobra.ExactArgs(1)),
		ValidArgsFunction: a.completeContexts,
		RunE:              func(_ *cobra.Command, list []string) error { return a.contextRemove(list[0]) }}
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

func (a *App) contextAdd(name string) error {
	f := &a.Flags
	if len(f.Servers) == 0 || f.workloadAPI == "" && (f.Cert == "" || f.Key == "" || f.CA == "") {
		return UsageError("context add: -s, --cert, --key and --ca are required, or -s and --workload-api")
	}
	e := ContextEntry{Servers: f.Servers, ServerName: f.serverName, TrustDomain: f.trustDomain, KeyMode: f.keyMode,
		WorkloadAPI: f.workloadAPI}
	if f.workloadAPI != "" {
		if f.Cert+f.Key+f.CA != "" {
			return UsageError("context add: --workload-api replaces --cert, --key and --ca; omit them")
		}
		if err := workload.CheckAddress(f.workloadAPI); err != nil {
			return UsageError("context add: --workload-api: %w", err)
		}
		return a.SaveContext(name, e)
	}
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
	return a.SaveContext(name, e)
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
	for _, name := range slices.Sorted(maps.Keys(c.Named)) {
		rows = append(rows, row{name, name == c.Current, c.Named[name]})
	}
	t := &Table{Head: []string{"CURRENT", "NAME", "SERVERS", "CERT"}}
	for _, r := range rows {
		mark := ""
		if r.Current {
			mark = "*"
		}
		t.Add(mark, r.Name, strings.Join(r.Servers, ","), cmp.Or(r.Cert, r.WorkloadAPI))
	}
	return a.Print(rows, t)
}

// pick returns the context with this name, or the selected one. A missing context is an error.
func (c *Contexts) pick(name string) (ContextEntry, error) {
	e, ok := c.Named[name]
	if !ok {
		return e, &ExitError{ExitNotFound, fmt.Errorf("context %q does not exist; see: waxwing context ls", name)}
	}
	return e, nil
}

func (a *App) contextUse(name string) error {
	c, err := a.LoadContexts()
	if err != nil {
		return err
	}
	if _, err := c.pick(name); err != nil {
		return err
	}
	c.Current = name
	return a.SaveContexts(c)
}

func (a *App) contextRemove(name string) error {
	c, err := a.LoadContexts()
	if err != nil {
		return err
	}
	if _, err := c.pick(name); err != nil {
		return err
	}
	delete(c.Named, name)
	if c.Current == name {
		c.Current = ""
	}
	return a.SaveContexts(c)
}

// value is a value and its source.
type value struct {
	Value  string `json:"value"`
	Origin string `json:"origin"`
	rank   int    // of the origin; the higher one wins
}

// Target holds the settings with which a command reaches brokers, and where each one comes from.
type Target struct {
	Context    string `json:"context"`
	Servers    value  `json:"servers"`
	Cert       value  `json:"cert"`
	Key        value  `json:"key"`
	CA         value  `json:"ca"`
	ServerName value  `json:"server_name"`

	TrustDomain value `json:"server_trust_domain"`
	KeyMode     value `json:"key_mode"`
	WorkloadAPI value `json:"workload_api"`
}

// ResolveTarget chooses each value: flag before environment before context.
func (a *App) ResolveTarget() (*Target, error) {
	c, err := a.LoadContexts()
	if err != nil {
		return nil, err
	}
	name := cmp.Or(a.Flags.Context, a.Env("WAXWING_CONTEXT"), c.Current)
	var e ContextEntry
	if name != "" {
		if e, err = c.pick(name); err != nil {
			return nil, err
		}
	}
	f := &a.Flags
	resolve := func(flag, flagName, env, fromContext string) value {
		switch {
		case flag != "":
			return value{flag, "flag " + flagName, 3}
		case a.Env(env) != "":
			return value{a.Env(env), "environment " + env, 2}
		case fromContext != "":
			return value{fromContext, "context " + name, 1}
		}
		return value{}
	}
	t := &Target{
		Context:    name,
		Servers:    resolve(strings.Join(f.Servers, ","), "--server", "WAXWING_SERVER", strings.Join(e.Servers, ",")),
		Cert:       resolve(f.Cert, "--cert", "WAXWING_CERT", e.Cert),
		Key:        resolve(f.Key, "--key", "WAXWING_KEY", e.Key),
		CA:         resolve(f.CA, "--ca", "WAXWING_CA", e.CA),
		ServerName: resolve(f.serverName, "--server-name", "WAXWING_SERVER_NAME", e.ServerName),

		TrustDomain: resolve(f.trustDomain, "--server-trust-domain", "WAXWING_SERVER_TRUST_DOMAIN", e.TrustDomain),
		KeyMode:     resolve(f.keyMode, "--key-mode", "WAXWING_KEY_MODE", e.KeyMode),
		WorkloadAPI: resolve(f.workloadAPI, "--workload-api", "WAXWING_WORKLOAD_API", e.WorkloadAPI),
	}
	if mode := t.KeyMode; !slices.Contains([]string{"", KeyModePrivate, KeyModeAny}, mode.Value) {
		return nil, UsageError("%s: key mode %q: use %s or %s", mode.Origin, mode.Value, KeyModePrivate, KeyModeAny)
	}
	t.chooseSource()
	return t, nil
}

// chooseSource decides between files and the Workload API, as between two values of one setting.
func (t *Target) chooseSource() {
	if t.Cert.rank > t.WorkloadAPI.rank {
		t.WorkloadAPI = value{}
	}
	for _, file := range []*value{&t.Cert, &t.Key, &t.CA} {
		if file.rank < t.WorkloadAPI.rank {
			*file = value{}
		}
	}
}

func (a *App) contextShow() error {
	r, err := a.ResolveTarget()
	if err != nil {
		return err
	}
	t := &Table{Head: []string{"SETTING", "VALUE", "ORIGIN"}}
	for _, row := range []struct {
		name string
		v    value
	}{{"servers", r.Servers}, {"cert", r.Cert}, {"key", r.Key}, {"ca", r.CA}, {"server_name", r.ServerName},
		{"server_trust_domain", r.TrustDomain}, {"key_mode", r.KeyMode}, {"workload_api", r.WorkloadAPI}} {
		t.Add(row.name, OrDash(row.v.Value), OrDash(row.v.Origin))
	}
	return a.Print(r, t)
}
