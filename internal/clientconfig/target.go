package clientconfig

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
)

// Port is the default port of brokers for clients.
const Port = "7420"

// Value is a value and its source.
type Value struct {
	Value  string `json:"value"`
	Origin string `json:"origin"`
	rank   int    // of the origin; the higher one wins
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
	Renew       bool  `json:"renew,omitempty"` // the context asks for it, and all three files are its own
}

// Resolve chooses each setting: flag (f) before environment before context. An empty name selects the default context.
func (c *Contexts) Resolve(name string, getenv func(string) string, f Entry) (_ *Target, err error) {
	name = cmp.Or(name, getenv("WAXWING_CONTEXT"), c.Current)
	var e Entry
	if name != "" {
		if e, err = c.Get(name); err != nil {
			return nil, err
		}
	}
	resolve := func(flag, flagName, env, fromContext string) Value {
		switch {
		case flag != "":
			return Value{flag, "flag " + flagName, 3}
		case getenv(env) != "":
			return Value{getenv(env), "environment " + env, 2}
		case fromContext != "":
			return Value{fromContext, "context " + name, 1}
		}
		return Value{}
	}
	t := &Target{
		Context:    name,
		Servers:    resolve(strings.Join(f.Servers, ","), "--server", "WAXWING_SERVER", strings.Join(e.Servers, ",")),
		Cert:       resolve(f.Cert, "--cert", "WAXWING_CERT", c.path(e.Cert)),
		Key:        resolve(f.Key, "--key", "WAXWING_KEY", c.path(e.Key)),
		CA:         resolve(f.CA, "--ca", "WAXWING_CA", c.path(e.CA)),
		ServerName: resolve(f.ServerName, "--server-name", "WAXWING_SERVER_NAME", e.ServerName),

		TrustDomain: resolve(f.TrustDomain, "--server-trust-domain", "WAXWING_SERVER_TRUST_DOMAIN", e.TrustDomain),
		KeyMode:     resolve(f.KeyMode, "--key-mode", "WAXWING_KEY_MODE", e.KeyMode),
		WorkloadAPI: resolve(f.WorkloadAPI, "--workload-api", "WAXWING_WORKLOAD_API", e.WorkloadAPI),
	}
	if mode := t.KeyMode; !slices.Contains([]string{"", KeyModePrivate, KeyModeAny}, mode.Value) {
		return nil, fmt.Errorf("%s: key mode %q: use %s or %s", mode.Origin, mode.Value, KeyModePrivate, KeyModeAny)
	}
	t.chooseSource()
	t.Renew = e.Renew && t.Cert.rank == 1 && t.Key.rank == 1 && t.CA.rank == 1
	return t, nil
}

// chooseSource decides between files and the Workload API, as between two values of one setting.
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

// SplitServers separates addresses. One without a port gets that of clients.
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
