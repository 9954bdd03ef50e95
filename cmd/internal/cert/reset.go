package cert

import (
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/owner"
	"github.com/waxwing-mq/waxwing/identity/renewalchain"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/protocol"
)

// newRevokeReset returns `waxwing revoke reset`. It works on the data folder of a stopped node, because the revocations
// may keep every admin from connecting.
func newRevokeReset(a *cli.App) *cobra.Command {
	var f revokeFlags
	var dir, id, since string
	var force bool
	c := &cobra.Command{
		Use:   "reset --data-dir DIR --node-id ID --since TIME",
		Short: "Undo recent revocations on stopped nodes, to recover from a lockout",
		Long: `Undo all revocations added since a given time, to recover after administrators or nodes were locked
out. Stop all nodes, run this command on each one as root or as the owner of the data directory, and
then start the nodes. No certificate or permission is required. Each node logs the revocations that
it undoes. Afterward, add your legitimate revocations again, including those made by 'waxwing pki
retire'.

If an attacker added the revocations, also specify the compromised identity, key or certificate. It
is revoked in the same step, along with the tokens and certificates that it authorized since that
time. Revocations made by earlier resets are then kept, unless you have repeated them with 'waxwing
revoke add --descendants'.`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(*cobra.Command, []string) error {
			if dir == "" || id == "" || since == "" {
				return cli.UsageError("revoke reset: --data-dir, --node-id and --since are required")
			}

			from, err := parseSince(since)
			if err != nil {
				return err
			}

			// Naming a stolen identity, key or certificate is optional.
			if f.entry != (admin.Revocation{}) {
				if _, err := f.revocation(); err != nil {
					return err
				}
			}
			if f.entry.Serial != "" && !renewalchain.IsWaxwingSerial(protocol.SerialDigits(f.entry.Serial)) && !force {
				return cli.UsageError("revoke reset: a stopped node cannot check the issuer; use --spki or --identity, or " +
					"copy the issuer from 'waxwing cert inspect' and add --force")
			}
			if err := a.Confirm("Take back all revocations since " + cli.FormatTime(from) + " in " + dir + "?"); err != nil {
				return err
			}

			if err := owner.Become(dir, datadir.LockFile); err != nil {
				return err
			}

			cli.SetUmask()
			err = recovery.ResetRevocations(dir, id,
				&datadir.RevocationReset{SinceMs: from.UnixMilli(), UntilMs: time.Now().UnixMilli(), Revoke: f.entry})

			// A failure is audited, too, but no audit log is created in a folder that is not a node's.
			if _, statErr := os.Stat(filepath.Join(dir, datadir.NodeFile)); statErr == nil {
				a.AuditOffline(dir, id, "revoke reset", "since "+cli.FormatTime(from)+" "+f.value(), err)
			}
			if err == nil {
				a.Infof("do the same on the other nodes; then start all of them")
				a.Warnf("this also takes back your own revocations and retired CAs since then; add them again after the start")
			}
			if err == nil && f.value() != "" {
				a.Warnf("a stopped node cannot check %s; after the start, confirm it with 'waxwing revoke add'", f.value())
			}
			return err
		},
	}

	f.add(c)
	c.Flags().BoolVar(&force, "force", false, "accept --issuer even though a stopped node cannot verify it")
	c.Flags().StringVar(&dir, "data-dir", "", "data directory of the node (node.data_dir)")
	c.Flags().StringVar(&id, "node-id", "", "node ID (node.id)")
	c.Flags().StringVar(&since, "since", "", units.Past.Help())
	return c
}
