package clientconfig

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/secret"
)

// Port is the default port of brokers for clients.
const Port = "7420"

// The ranks of the origins of a value. A value that is not set has rank 0.
const (
	rankContext = 1 + iota // the current context, or that of WAXWING_CONTEXT
	rankEnvironment
	rankNamedContext // a context that a flag or an option names
	rankFlag
)

// Value is a value and its source.
type Value struct {
	Value  string `json:"value"`
	Origin string `json:"origin"`
	rank   int    // precedence of the origin; the higher one wins
}

// FromContext reports whether the value comes from a context, and not from a flag or the environment.
func (v Value) FromContext() bool { return v.rank == rankContext || v.rank == rankNamedContext }

// File returns the value of a certificate, key or CA, unless it is PEM text.
func (v Value) File() string {
	if secret.IsPEM(v.Value) {
		return ""
	}
	return v.Value
}

// PEM returns the value of a certificate, key or CA if it is PEM text, or nil.
func (v Value) PEM() []byte {
	if secret.IsPEM(v.Value) {
		return []byte(v.Value)
	}
	return nil
}

// Target holds the settings with which a client reaches brokers, and where each one comes from.
type Target struct {
	Context    string `json:"context"`
	Servers    Value  `json:"servers"`
	Cert       Value  `json:"cert"`
	Key        Value  `json:"key"`
	CA         Value  `json:"ca"`
	ServerName Value  `json:"server_name"`

	TrustDomain Value `json:"server_trust_domain"`
	KeyMode     Value `json:"key_mode"`
	WorkloadAPI Value `json:"workload_api"`
	Discovery   Value `json:"discovery"`
	Renew       bool  `json:"renew,omitempty"` // the context asks for renewal, and supplies all three files

	MembersFile string `json:"-"` // the cache of the addresses learned from Servers; empty if there is no folder for it
	Warning     string `json:"-"` // says that the variables contradict each other; usually empty
}

// credentialVariables together say who the client is.
var credentialVariables = []string{"WAXWING_CERT", "WAXWING_KEY", "WAXWING_WORKLOAD_API"}

// targetVariables say which cluster a client reaches, and as whom.
var targetVariables = []string{"WAXWING_CONFIG_DIR", "WAXWING_SERVER", "WAXWING_CERT", "WAXWING_KEY", "WAXWING_CA",
	"WAXWING_WORKLOAD_API"}

// CheckVariables refuses an environment, in the form of os.Environ, in which a variable that names the target, or one
// of the others, is set but empty. The selected context would count in its place, and may be that of another cluster.
func CheckVariables(environ []string, others ...string) error {
	names := slices.Concat(targetVariables, others)

	// Next to a server, an empty context cannot lead elsewhere. Test fixtures set it to hide the user's context.
	namesServer := func(variable string) bool { return strings.HasPrefix(variable, "WAXWING_SERVER=") }
	if !slices.ContainsFunc(environ, namesServer) {
		names = append(names, "WAXWING_CONTEXT")
	}

	for _, variable := range environ {
		// A list such as "$A,$B" is empty, too, if its parts are.
		name, value, _ := strings.Cut(variable, "=")
		if slices.Contains(names, name) && strings.Trim(value, ", ") == "" {
			return fmt.Errorf("the variable %s is empty; give it a value, or unset it", name)
		}
	}
	return nil
}

// Resolve takes each setting from the flags, or else from the named context, or else from the environment. So variables
// that were exported for one cluster do not redirect a command for another.
//
// An empty name means $WAXWING_CONTEXT, or else the current context. The environment comes before such a context.
func (c *Contexts) Resolve(name string, getenv func(string) string, flags Entry) (_ *Target, err error) {
	contextRank := rankContext
	if name != "" {
		contextRank = rankNamedContext
	}

	name = cmp.Or(name, getenv("WAXWING_CONTEXT"), c.Current)
	var e Entry
	if name != "" {
		if e, err = c.Get(name); err != nil {
			return nil, err
		}
	}

	resolve := func(flag, flagName, env, fromContext string) Value {
		contextHasIt := fromContext != ""
		if slices.Contains(credentialVariables, env) {
			contextHasIt = e.Cert != "" || e.Key != "" || e.WorkloadAPI != ""
		}
		contextWins := contextHasIt && contextRank > rankEnvironment

		switch {
		case flag != "":
			return Value{flag, "flag " + flagName, rankFlag}
		case getenv(env) != "" && !contextWins:
			return Value{getenv(env), "environment " + env, rankEnvironment}
		case fromContext != "":
			return Value{fromContext, "context " + name, contextRank}
		}
		return Value{}
	}

	t := &Target{
		Context:    name,
		Servers:    resolve(strings.Join(flags.Servers, ","), "--server", "WAXWING_SERVER", strings.Join(e.Servers, ",")),
		Cert:       resolve(flags.Cert, "--cert", "WAXWING_CERT", c.path(e.Cert)),
		Key:        resolve(flags.Key, "--key", "WAXWING_KEY", c.path(e.Key)),
		CA:         resolve(flags.CA, "--ca", "WAXWING_CA", c.path(e.CA)),
		ServerName: resolve(flags.ServerName, "--server-name", "WAXWING_SERVER_NAME", e.ServerName),

		TrustDomain: resolve(flags.TrustDomain, "--server-trust-domain", "WAXWING_SERVER_TRUST_DOMAIN", e.TrustDomain),
		KeyMode:     resolve(flags.KeyMode, "--key-mode", "WAXWING_KEY_MODE", e.KeyMode),
		WorkloadAPI: resolve(flags.WorkloadAPI, "--workload-api", "WAXWING_WORKLOAD_API", e.WorkloadAPI),
		Discovery:   resolve(flags.Discovery, "--discovery", "WAXWING_DISCOVERY", e.Discovery),
	}
	if err := t.checkForSecrets(); err != nil {
		return nil, err
	}
	if mode := t.KeyMode; !slices.Contains([]string{"", KeyModePrivate, KeyModeAny}, mode.Value) {
		return nil, fmt.Errorf("%s: key mode %q: use %s or %s", mode.Origin, mode.Value, KeyModePrivate, KeyModeAny)
	}
	if d := t.Discovery; !slices.Contains([]string{"", DiscoveryOn, DiscoveryOff}, d.Value) {
		return nil, fmt.Errorf("%s: discovery %q: use %s or %s", d.Origin, d.Value, DiscoveryOn, DiscoveryOff)
	}

	if getenv("WAXWING_CONTEXT") != "" && t.Servers.rank == rankEnvironment && !e.hasServers(t.Servers.Value) {
		t.Warning = fmt.Sprintf("WAXWING_SERVER names %s, which is used, but the context %s of WAXWING_CONTEXT has %s; "+
			"unset one of the two", t.Servers.Value, name, strings.Join(e.Servers, ","))
	}

	// Two contexts may reach different clusters at one address, such as that of a tunnel.
	if c.dir != "" {
		key := sha256.Sum256([]byte(name + "\n" + strings.Join(SplitServers(t.Servers.Value), ",")))
		t.MembersFile = filepath.Join(c.dir, fmt.Sprintf("members-%x.json", key[:8]))
	}

	// Certificate files and the Workload API exclude each other. This clears the one from the source of lower precedence.
	t.chooseSource()

	for _, v := range []Value{t.Cert, t.Key, t.CA} {
		if !v.FromContext() || v.File() == "" || c.dir == "" {
			continue
		}
		if err := safefile.CheckNamedIn(filepath.Join(c.dir, FileName), v.File()); err != nil {
			return nil, err
		}
	}

	// A renewal rewrites all three files. The context's consent does not cover files that were named elsewhere.
	t.Renew = e.Renew && t.Cert.FromContext() && t.Key.FromContext() && t.CA.FromContext()
	return t, nil
}

// hasServers reports whether each server of a list is one of the context's, or the context has none.
func (e *Entry) hasServers(list string) bool {
	own := SplitServers(strings.Join(e.Servers, ","))
	isForeign := func(server string) bool { return !slices.Contains(own, server) }
	return len(e.Servers) == 0 || !slices.ContainsFunc(SplitServers(list), isForeign)
}

// checkForSecrets refuses a key or token that later errors would show.
func (t *Target) checkForSecrets() error {
	shown := t.WithoutPEM()
	for _, v := range []Value{shown.Cert, shown.Key, shown.CA, t.Servers, t.ServerName, t.TrustDomain, t.KeyMode,
		t.WorkloadAPI, t.Discovery} {
		if secret.Recognised(v.Value) {
			return fmt.Errorf("%s: %w", v.Origin, secret.ErrMisplaced)
		}
	}
	return nil
}

// WithoutPEM returns a copy that can be shown.
func (t Target) WithoutPEM() *Target {
	for _, v := range []*Value{&t.Cert, &t.Key, &t.CA} {
		if secret.IsPEM(v.Value) {
			v.Value = "(PEM text)"
		}
	}
	return &t
}

// chooseSource decides between certificate files and the Workload API, which exclude each other. It clears the one with
// the lower rank. If the ranks are equal both stay, and package identity reports the conflict.
func (t *Target) chooseSource() {
	if t.Cert.rank > t.WorkloadAPI.rank {
		t.WorkloadAPI = Value{}
	}
	for _, file := range []*Value{&t.Cert, &t.Key, &t.CA} {
		if file.rank < t.WorkloadAPI.rank {
			*file = Value{}
		}
	}
}

// SplitServers splits a list of addresses at its commas, and adds Port to each address that has no port.
func SplitServers(list string) (servers []string) {
	for text := range strings.SplitSeq(list, ",") {
		address := strings.TrimSpace(text)
		if _, _, err := net.SplitHostPort(address); err != nil && address != "" {
			address = net.JoinHostPort(strings.Trim(address, "[]"), Port)
		}
		servers = append(servers, address)
	}
	return servers
}
