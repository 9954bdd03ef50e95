package cert

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/internal/safefile"
)

// destination says where a new certificate is written.
type destination struct {
	dir              string
	force, ifMissing bool
}

func (d *destination) addFlags(c *cobra.Command, dirFlag, shorthand string) {
	flags := c.Flags()
	flags.StringVarP(&d.dir, dirFlag, shorthand, ".", "directory for NAME.crt, NAME.key and "+ca.RootsFile)
	flags.BoolVar(&d.force, "force", false, "replace existing files")
	flags.BoolVar(&d.ifMissing, "if-missing", false,
		"keep existing files without an error, unless the certificate has expired")
}

func (d *destination) roots() string { return filepath.Join(d.dir, ca.RootsFile) }

// prepare creates the folder and names the files. keep means that they exist, and need not be replaced.
func (d *destination) prepare(name string) (f renew.Files, keep bool, err error) {
	f = filesOf(filepath.Join(d.dir, filepath.Base(name)+".crt"))
	have := slices.DeleteFunc([]string{f.Cert, f.Key}, missing)
	_, loadErr := identity.LoadPair(f.Cert, f.Key) // after a crash, the key may be in NAME.key.new
	switch {
	case d.ifMissing && (len(have) == 2 || loadErr == nil):
		chain, err := identity.ReadCertificates(f.Cert)
		if err != nil {
			return f, false, cli.UsageError("%w", err)
		}
		keep = time.Now().Before(chain[0].NotAfter)
	case len(have) > 0 && !d.force:
		return f, false, cli.UsageError("%s exists; use --force to replace it", strings.Join(have, " and "))
	}

	cli.SetUmask()
	return f, keep, safefile.MkdirPrivate(d.dir)
}

func missing(file string) bool {
	_, err := os.Stat(file)
	return err != nil
}

// filesOf returns NAME.crt and NAME.key.
func filesOf(certFile string) renew.Files {
	return renew.Files{Cert: certFile, Key: strings.TrimSuffix(certFile, filepath.Ext(certFile)) + ".key"}
}

// optionsFor returns the client options with these files instead of the caller's own. caFile may be "".
func optionsFor(a *cli.App, f renew.Files, caFile string) (client.Options, error) {
	with := *a
	with.Flags.Cert = f.Cert
	with.Flags.Key = f.Key
	with.Flags.CA = cmp.Or(caFile, a.Flags.CA)
	return with.ClientOptions()
}

// certJSON describes the files that were written.
type certJSON struct {
	Identity string `json:"identity"`
	Cert     string `json:"cert"`
	Key      string `json:"key"`
	CA       string `json:"ca,omitempty"`
	Serial   string `json:"serial"`
	NotAfter string `json:"not_after"`
}

// printFiles describes a certificate that was written. caFile is the file of root certificates beside it, or "".
func printFiles(a *cli.App, f renew.Files, caFile string) error {
	chain, err := identity.ReadCertificates(f.Cert)
	if err != nil {
		return err
	}

	j := &certJSON{"", f.Cert, f.Key, caFile, identity.SerialText(chain[0].SerialNumber),
		cli.FormatTime(chain[0].NotAfter)}
	for _, uri := range chain[0].URIs {
		j.Identity = uri.String()
	}

	t := &cli.Table{}
	t.Add("identity", j.Identity)
	t.Add("cert", j.Cert)
	t.Add("key", j.Key)
	if j.CA != "" {
		t.Add("ca", j.CA)
	}

	t.Add("serial", j.Serial)
	t.Add("not_after", j.NotAfter)
	return a.Print(j, t)
}
