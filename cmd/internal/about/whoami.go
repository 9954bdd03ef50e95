package about

import (
	"context"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

// NewWhoAmICommand returns `waxwing whoami`.
func NewWhoAmICommand(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "whoami", Short: "Show your authenticated identity and its permissions",
		Args: cli.Args(cobra.NoArgs),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			id, err := c.WhoAmI(ctx)
			if err != nil {
				return err
			}
			return a.Print(id, identityTable(&id))
		})}
}

// identityTable lists the caller's certificate and connection, and then the policy rules that apply to the caller.
func identityTable(id *client.Identity) *cli.Table {
	t := &cli.Table{}
	t.Add("identity", id.Principal)
	t.Add("serial", id.Serial)
	t.Add("issuer", id.Issuer)
	t.Add("spki_sha256", id.SPKI)
	t.Add("not_after", cli.FormatTime(id.NotAfter))
	t.Add("tls_version", id.TLSVersion)
	t.Add("cipher", id.Cipher)
	t.Add("group", id.Group)
	t.Add("post_quantum", cli.YesNo(id.PostQuantum))
	t.Add("resumed", cli.YesNo(id.Resumed))
	t.Add("policy_version", id.PolicyVersion)
	t.Add("node", id.Node)
	t.Add("remote_addr", id.RemoteAddr)
	for _, r := range id.Require {
		t.Add("require", r)
	}

	for _, r := range id.Rights {
		word := "may"
		if !r.Allow {
			word = "may not"
		}
		t.Add(word, strings.TrimSpace(r.Verb+" "+r.Pattern)+" ("+r.Rule+", line "+strconv.FormatUint(r.Line, 10)+")")
	}
	return t
}
