package cli

import (
	"context"
	"io"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

// TestExpiryWarning: commands that connect warn once less than 20 % of the certificate's lifetime is left.
func TestExpiryWarning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pki := identitytest.New(t)
		cert := pki.Must(ca.Request{Name: "orders", TTL: 100 * time.Hour})
		f := pki.Save("orders", cert)
		env := map[string]string{"WAXWING_CONFIG_DIR": t.TempDir(), "WAXWING_SERVER": "broker", "WAXWING_CERT": f.Cert,
			"WAXWING_KEY": f.Key, "WAXWING_CA": f.CA}

		for _, left := range []time.Duration{21 * time.Hour, 19 * time.Hour} {
			time.Sleep(time.Until(cert.Leaf.NotAfter) - left)
			var notes strings.Builder
			a := &App{Stderr: &notes, Env: func(name string) string { return env[name] }}
			_, err := a.Connect(t.Context(), func(context.Context, client.Options) (*client.Client, error) {
				return nil, client.ErrOptions
			})
			if strings.Contains(notes.String(), left.String()) != (left < 20*time.Hour) {
				t.Errorf("%v left: %q, %v", left, notes.String(), err)
			}
		}
	})
}

// TestSettingsFromEverywhere: each setting reaches the client from a flag, from a variable, and from a context. The
// first two need no home folder.
func TestSettingsFromEverywhere(t *testing.T) {
	t.Setenv("HOME", "")
	t.Setenv("XDG_CONFIG_HOME", "")
	f := identitytest.New(t).ClientFiles("orders")
	want := identity.ClientOptions{CertFile: f.Cert, KeyFile: f.Key, CAFile: f.CA, ServerName: "name",
		TrustDomain: "domain", AnyKeyMode: true}
	flags, env := []string{}, map[string]string{}
	for name, value := range map[string]string{"server": "a:1", "cert": f.Cert, "key": f.Key, "ca": f.CA,
		"server-name": "name", "server-trust-domain": "domain", "key-mode": "any"} {
		flags = append(flags, "--"+name, value)
		env["WAXWING_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_"))] = value
	}

	app := func(env map[string]string, flags ...string) *App {
		a, c := &App{Stderr: io.Discard, Env: func(name string) string { return env[name] }}, &cobra.Command{}
		a.AddFlags(c)
		if err := c.ParseFlags(flags); err != nil {
			t.Fatal(err)
		}
		return a
	}

	home := map[string]string{"WAXWING_CONFIG_DIR": t.TempDir()}
	if err := app(home, flags...).contextAdd("shop", false); err != nil {
		t.Fatal(err)
	}

	for from, a := range map[string]*App{"flags": app(nil, flags...), "variables": app(env), "context": app(home)} {
		if o, err := a.ClientOptions(); err != nil || o.Servers[0] != "a:1" || !reflect.DeepEqual(o.Identity(), want) {
			t.Errorf("%s: %+v, %v", from, o, err)
		}
	}
}
