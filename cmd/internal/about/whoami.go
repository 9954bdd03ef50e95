package about

import (
	"context"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
)

func NewWhoAmICommand(a *cli.App) *cobra.Command {
	return &cobra.Command{Use: "whoami", Short: "Show your identity as the broker sees it, and your rights",
		Args: cli.Args(cobra.NoArgs),
		RunE: a.Connected(func(ctx context.Context, c *client.Client, _ []string) error {
			id, err := c.WhoAmI(ctx)
			if err != nil {
				return err
			}
			return a.Print(identityJSON(&id), identityTable(&id))
		})}
}

// rightJSON is one right of the caller.
type rightJSON struct {
	Allow   bool   `json:"allow"`
	Verb    string `json:"verb"`
	Pattern string `json:"pattern,omitempty"`
	Rule    string `json:"rule"`
	Line    uint64 `json:"line"`
}

// whoJSON is what whoami prints with -o json.
type whoJSON struct {
	Identity      string      `json:"identity"`
	Serial        string      `json:"serial"`
	Issuer        string      `json:"issuer"`
	SPKI          string      `json:"spki_sha256"`
	NotAfter      string      `json:"not_after"`
	TLSVersion    string      `json:"tls_version"`
	Cipher        string      `json:"cipher"`
	Group         string      `json:"group"`
	PostQuantum   bool        `json:"post_quantum"`
	Resumed       bool        `json:"resumed"`
	PolicyVersion uint64      `json:"policy_version"`
	Node          string      `json:"node"`
	RemoteAddr    string      `json:"remote_addr"`
	Rights        []rightJSON `json:"rights"`

	Require []cli.Requirement `json:"require"`
}

func identityJSON(id *client.Identity) *whoJSON {
	w := &whoJSON{Identity: id.Principal, Serial: id.Serial, Issuer: id.Issuer, SPKI: id.SPKI,
		NotAfter: cli.FormatTime(id.NotAfter), TLSVersion: id.TLSVersion, Cipher: id.Cipher,
		Group: id.Group, PostQuantum: id.PostQuantum, Resumed: id.Resumed, PolicyVersion: id.PolicyVersion,
		Node: id.Node, RemoteAddr: id.RemoteAddr, Rights: []rightJSON{}, Require: cli.Requirements(id.Require)}
	for _, r := range id.Rights {
		w.Rights = append(w.Rights, rightJSON(r))
	}
	return w
}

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
	for _, r := range cli.Requirements(id.Require) {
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
