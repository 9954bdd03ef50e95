package client

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/waxwing-mq/waxwing/client/clientconfig"
	"github.com/waxwing-mq/waxwing/identity"
)

// OptionsFromEnv returns the servers and certificates that the command waxwing would use. It reads WAXWING_SERVER
// (separated by commas), WAXWING_CERT, WAXWING_KEY, WAXWING_CA, WAXWING_SERVER_NAME, WAXWING_SERVER_TRUST_DOMAIN,
// WAXWING_KEY_MODE and WAXWING_DISCOVERY. Missing values come from the CLI context that WAXWING_CONTEXT names, or from
// the selected one. The certificate, the key and the CA are each the name of a file, or PEM text. If WAXWING_SERVER and
// WAXWING_CONTEXT name different servers, it warns through slog.Default.
//
// If the settings name the SPIFFE Workload API, Dial fails until the program links it:
//
//	if o.Provider != nil {
//		o.Provider = workload.API(o.Provider.String())
//	}
//
// It is an error if a variable that names the servers or a file is set but empty. So is an empty WAXWING_CONTEXT
// without WAXWING_SERVER. Errors match ErrOptions.
func OptionsFromEnv() (Options, error) { return loadOptions("") }

// OptionsFromContext returns the servers and certificates of a CLI context (see "waxwing context ls"). The variables of
// OptionsFromEnv fill in only what the context lacks; certificate, key and Workload API count as one setting. The name
// must not be empty. For the selected context, use OptionsFromEnv.
func OptionsFromContext(name string) (Options, error) {
	if name == "" {
		return Options{}, fmt.Errorf("%w: the name of the context is empty; for the selected one, use OptionsFromEnv",
			ErrOptions)
	}
	return loadOptions(name)
}

func loadOptions(name string) (Options, error) {
	if err := clientconfig.CheckVariables(os.Environ()); err != nil {
		return Options{}, fmt.Errorf("%w: %w", ErrOptions, err)
	}

	contexts, err := clientconfig.Load(os.Getenv)
	if err != nil {
		return Options{}, fmt.Errorf("%w: %w", ErrOptions, err)
	}

	t, err := contexts.Resolve(name, os.Getenv, clientconfig.Entry{})
	if err != nil {
		return Options{}, fmt.Errorf("%w: %w", ErrOptions, err)
	}
	if t.Servers.Value == "" {
		return Options{}, fmt.Errorf("%w: no servers; select a context with 'waxwing context use NAME', or set "+
			"WAXWING_SERVER", ErrOptions)
	}

	if t.Warning != "" {
		defaultLogger().Warn("waxwing: " + t.Warning)
	}

	o := Options{Servers: clientconfig.SplitServers(t.Servers.Value),
		CertFile: t.Cert.File(), KeyFile: t.Key.File(), CAFile: t.CA.File(),
		CertPEM: t.Cert.PEM(), KeyPEM: t.Key.PEM(), CAPEM: t.CA.PEM(),
		ServerName: t.ServerName.Value, TrustDomain: t.TrustDomain.Value,
		AnyKeyMode: t.KeyMode.Value == clientconfig.KeyModeAny}
	o.DisableDiscovery = t.Discovery.Value == clientconfig.DiscoveryOff
	if t.WorkloadAPI.Value != "" {
		o.Provider = workloadAddress(t.WorkloadAPI.Value)
	}
	return o, nil
}

// workloadAddress carries the address of a Workload API to the program. This package must not link grpc-go.
type workloadAddress string

func (a workloadAddress) String() string { return string(a) }

func (workloadAddress) Watch(_ context.Context, update func(*identity.Credentials, error)) {
	update(nil, errors.New("to use the Workload API, set Options.Provider to workload.API of this address"))
}
