package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/internal/durable"
	"github.com/waxwing-mq/waxwing/internal/safefile"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// keyFlags say how the archive, or an encrypted backup, is decrypted and who may have signed it.
type keyFlags struct {
	files  []string
	config string

	// load reads these only once, because a file may be a pipe, and because a restore gives up the rights of root.
	keys  archive.Keys
	trust *identity.SignerTrust
}

func (k *keyFlags) add(c *cobra.Command) {
	c.Flags().StringArrayVar(&k.files, "decrypt-key", nil, "`file` with private keys from 'archive keygen'; repeatable")
	c.Flags().StringVarP(&k.config, "config", "c", "",
		"node configuration `file`, for its root certificates, identity.rules and, in a restore, its encryption key")
}

// load returns the private keys that decrypt, if any were given, and the roots and rules that signatures are checked
// with. The roots come from --ca, else from the configuration, else from the context.
func (k *keyFlags) load(a *cli.App) (_ archive.Keys, trust identity.SignerTrust, err error) {
	if k.trust != nil {
		return k.keys, *k.trust, nil
	}

	if err := a.CheckKeyModes(k.files...); err != nil {
		return nil, trust, err
	}
	if k.keys, err = archive.ReadKeys(k.files...); err != nil {
		return nil, trust, cli.UsageError("--decrypt-key: %w", err)
	}

	conf := &config.Config{}
	if k.config != "" {
		if conf, err = config.Load(k.config, a.Env, nil); err != nil {
			return nil, trust, err
		}
	}

	file := cmp.Or(a.Flags.CA, conf.TLSCA)
	if file == "" {
		target, err := a.ResolveTarget()
		if err != nil {
			return nil, trust, err
		}
		if file = target.CA.Value; file == "" {
			return nil, trust, cli.UsageError("the signatures are checked with the cluster's root certificates, which " +
				"every client has; give them with --ca")
		}
	}

	trust = identity.SignerTrust{TrustDomain: conf.TrustDomain, Rules: conf.Identity().Rules}
	if trust.Roots, err = identity.ReadCertificates(file); err != nil {
		return nil, trust, cli.UsageError("%w", err)
	}

	k.trust = &trust
	return k.keys, trust, nil
}

// folderKeys returns the keys that encrypt a restored data folder: those from loadFromFlag, or else those of the
// configuration.
func (k *keyFlags) folderKeys(ctx context.Context, a *cli.App,
	loadFromFlag func() (*keyring.Ring, error)) (*keyring.Ring, error) {
	ring, err := loadFromFlag()
	if err != nil || k.config == "" || len(ring.IDs()) > 0 {
		return ring, err
	}
	conf, err := config.Load(k.config, a.Env, nil)
	if err == nil {
		_, err = conf.LoadKeys(ctx, ring)
	}
	return ring, err
}

// withAdvice adds what to do about an object that cannot be read.
func withAdvice(err error) error {
	object, named := errors.AsType[*archive.ObjectError](err)
	var advice []string
	switch {
	case errors.Is(err, archive.ErrWrongKey):
		return fmt.Errorf("%w; give one of its private keys with --decrypt-key", err)
	case errors.Is(err, archive.ErrUntrusted):
		advice = append(advice, "if the root has changed, give --ca a file with the old and the new one: 'pki retire' "+
			"keeps the old one as "+ca.RetiredRootsFile+" in the CA directory",
			"if the nodes need identity.rules, give their configuration with -c")
	}

	unusable := errors.Is(err, archive.ErrUntrusted) || errors.Is(err, archive.ErrRevoked) ||
		errors.Is(err, archive.ErrCorrupt) || errors.Is(err, bucket.ErrNotFound)
	if named && unusable {
		// With a nested error, the object is a base, and the fault is in one of its segments.
		if segment, ok := errors.AsType[*archive.ObjectError](object.Err); ok {
			advice = append(advice, "to try an older base, use --ignore "+object.Name,
				"to use a later copy of the segment, or else lose its records (not with 'topic restore'), use --ignore "+
					segment.Name)
		} else {
			advice = append(advice, "to skip this object, use --ignore "+object.Name)
		}
	}

	for _, text := range advice {
		err = fmt.Errorf("%w; %s", err, text)
	}
	return err
}

func newArchiveKeygen(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "keygen FILE",
		Short: "Generate a key pair for the archive and encrypted backups",
		Long: `Write a new private key to FILE with mode 0600, and print the public key. An existing file is never
overwritten. The keys use the age format (age-encryption.org).

Give the nodes only the public key. Store FILE separately from the nodes and the bucket. Without it,
nothing can be restored.`,
		Args: cli.Args(cobra.ExactArgs(1)),
		RunE: func(_ *cobra.Command, args []string) error {
			text, public, err := archive.GenerateKey()
			if err != nil {
				return err
			}

			f, err := safefile.OpenFile(args[0], os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
			if err != nil {
				return cli.UsageError("%w", err)
			}

			// The private key must be on disk before the public key is printed and anything is encrypted for it.
			_, err = f.Write(text)
			if err = errors.Join(err, f.Sync(), f.Close(), durable.SyncDir(filepath.Dir(args[0]))); err != nil {
				return errors.Join(err, safefile.Remove(args[0]))
			}

			t := &cli.Table{}
			t.Add(public)
			return a.Print(map[string]string{"file": args[0], "public_key": public}, t)
		},
	}
}
