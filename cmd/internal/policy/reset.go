package policy

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/owner"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// newPolicyReset returns `waxwing policy reset`. It works on the data folder of a stopped node, because the policy in
// force may allow nobody to change it.
func newPolicyReset(a *cli.App) *cobra.Command {
	var dir, id, file string
	var loadKeys func() (*keyring.Ring, error)
	c := &cobra.Command{
		Use:   "reset --data-dir DIR --node-id ID -f FILE",
		Short: "Replace the policy through a stopped node, for example to recover from a lockout",
		Long: `Write a policy to the data directory of a stopped voter. When that node starts, the policy replaces
the policy of the whole cluster. The other nodes can keep running.

No certificate or policy permission is required. Run the command as root or as the owner of the data
directory. The author of the new policy is recorded as "waxwing policy reset".`,
		Args: cli.Args(cobra.NoArgs),
		RunE: func(c *cobra.Command, _ []string) error {
			if dir == "" || id == "" || file == "" {
				return cli.UsageError("policy reset: --data-dir, --node-id and -f are required")
			}

			doc, err := ReadChecked(a, file)
			if err != nil {
				return err
			}

			keys, err := loadKeys()
			if err != nil {
				return err
			}

			if err := owner.Become(dir, datadir.LockFile); err != nil {
				return err
			}

			// A policy names topics, so in an encrypted folder it must be stored with the folder's keys.
			if err := cluster.CheckKeys(dir, keys); err != nil {
				return cli.UsageError("%w", err)
			}
			if err := a.Confirm("Replace the policy in " + dir + "?"); err != nil {
				return err
			}

			cli.SetUmask()
			err = recovery.ResetPolicy(dir, id, keys, doc)

			// A failure is audited, too, but no audit log is created in a folder that is not a node's.
			if _, statErr := os.Stat(filepath.Join(dir, datadir.NodeFile)); statErr == nil {
				a.AuditOffline(dir, id, "policy reset", fmt.Sprintf("sha256 %x, from %s", sha256.Sum256(doc), file), err)
			}
			if err != nil {
				return err
			}

			a.Infof("start node %s: it then replaces the policy, unless it is a standby", id)
			return nil
		},
	}

	f := c.Flags()
	f.StringVar(&dir, "data-dir", "", "data directory of the node (node.data_dir)")
	f.StringVar(&id, "node-id", "", "node ID (node.id)")
	f.StringVarP(&file, "file", "f", "", "the new policy")
	loadKeys = a.KeyFlag(c)
	return c
}
