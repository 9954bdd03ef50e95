package clientconfig

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/internal/secret"
)

// Entry is one context: a set of servers and certificates. Relative paths start at the folder of contexts.json.
type Entry struct {
	Servers    []string `json:"servers"`
	Cert       string   `json:"cert"`
	Key        string   `json:"key"`
	CA         string   `json:"ca"`
	ServerName string   `json:"server_name,omitempty"`

	TrustDomain string `json:"server_trust_domain,omitempty"`
	KeyMode     string `json:"key_mode,omitempty"`
	WorkloadAPI string `json:"workload_api,omitempty"`
	Discovery   string `json:"discovery,omitempty"`
	Renew       bool   `json:"renew,omitempty"` // commands renew the certificate when it is due
}

// The key modes say who may be able to read the file of a private key.
const (
	KeyModePrivate = "private" // its owner and group; the default
	KeyModeAny     = "any"     // everybody
)

// Discovery says whether a client learns the addresses of its cluster's voters.
const (
	DiscoveryOn  = "on" // the default
	DiscoveryOff = "off"
)

// Contexts is the file of contexts. It also says which one is selected.
type Contexts struct {
	Version int              `json:"version"`
	Current string           `json:"current"`
	Named   map[string]Entry `json:"contexts"`

	dir string // the folder of the file
}

const contextsVersion = 1

// FileName is the name of the file of contexts.
const FileName = "contexts.json"

// File is contexts.json in the user's config folder, or in $WAXWING_CONFIG_DIR.
func File(getenv func(string) string) (string, error) {
	if dir := getenv("WAXWING_CONFIG_DIR"); dir != "" {
		return filepath.Join(dir, FileName), nil
	}
	dir, err := os.UserConfigDir()
	if err != nil {
		return "", fmt.Errorf("find the contexts directory: %w; set WAXWING_CONFIG_DIR", err)
	}
	return filepath.Join(dir, "waxwing", FileName), nil
}

// Load reads the file. A missing file means no contexts.
func Load(getenv func(string) string) (*Contexts, error) {
	c := &Contexts{Version: contextsVersion, Named: map[string]Entry{}}
	name, err := File(getenv)
	if err != nil {
		// Without a home folder there are no contexts. Flags and environment may still supply every setting.
		return c, nil
	}

	c.dir = filepath.Dir(name)
	text, err := safefile.ReadFile(name)
	if errors.Is(err, os.ErrNotExist) {
		return c, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read contexts: %w", err)
	}

	// A newer version is reported before a decoding error, because a newer format may be what causes that error.
	err = json.Unmarshal(text, c)
	if newer := format.Configuration.Check(c.Version); newer != nil {
		return nil, fmt.Errorf("%s: %w", name, newer)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w; correct or remove the file", name, err)
	}
	if c.Version != contextsVersion {
		return nil, fmt.Errorf("%s: format version %d, this program knows %d; use the release that wrote the file",
			name, c.Version, contextsVersion)
	}

	if c.Named == nil {
		c.Named = map[string]Entry{}
	}
	return c, nil
}

// path returns where a file of an Entry is.
func (c *Contexts) path(name string) string {
	if name == "" || filepath.IsAbs(name) || secret.IsPEM(name) || secret.Recognised(name) {
		return name
	}
	return filepath.Join(c.dir, name)
}

// ErrNoContext means that no context has the given name.
var ErrNoContext = errors.New("does not exist")

// Get returns the context with this name.
func (c *Contexts) Get(name string) (Entry, error) {
	e, ok := c.Named[name]
	if !ok {
		return e, fmt.Errorf("context %q %w; see: waxwing context ls", name, ErrNoContext)
	}
	return e, nil
}
