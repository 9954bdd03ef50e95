package recovery

import (
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/storage/keyring"
)

// ResetPolicy leaves a policy in the folder of a stopped node, which proposes it at its next start. It touches neither
// log nor state, so replicas cannot diverge, and it creates no folder. The caller has compiled the document.
func ResetPolicy(path, node string, keys *keyring.Ring, document []byte) error {
	if len(document) == 0 {
		return errors.New("the policy is empty; write one that gives somebody the permission admin")
	}
	return withStoppedNode(path, node, func(dir *datadir.Dir) error {
		return dir.SetPolicyReset(&datadir.PolicyReset{Document: keys.NewCipher().SealFile(document)})
	})
}

// ResetRevocations is like ResetPolicy, for the revocation list.
func ResetRevocations(path, node string, r *datadir.RevocationReset) error {
	if _, err := certstate.RevocationOf(&r.Revoke); err != nil && r.Revoke != (protocol.Revocation{}) {
		return err
	}
	if err := identity.CheckRevocable(r.Revoke.Identity, r.Revoke.Issuer); err != nil {
		return err
	}
	return withStoppedNode(path, node, func(dir *datadir.Dir) error {
		pending, _ := dir.RevocationReset() // A damaged one may be replaced.
		if pending != nil && pending.Revoke != (protocol.Revocation{}) && pending.Revoke != r.Revoke {
			return errors.New("an earlier reset names something else to revoke, and a reset has room for one entry; start " +
				"the nodes first, or delete revocation-reset.json in the data directory to give that one up")
		}
		return dir.SetRevocationReset(r)
	})
}

// withStoppedNode locks the folder of a stopped node, checks that it belongs to that node, and calls write.
func withStoppedNode(path, node string, write func(*datadir.Dir) error) (err error) {
	if err := cluster.CheckLayout(path, nil); err != nil {
		return err
	}

	dir, err := datadir.LockStopped(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, dir.Close()) }()

	if err := errors.Join(dir.CheckRestored(), dir.CheckRemoved(), dir.Load()); err != nil {
		return err
	}
	if dir.Node() != node {
		return fmt.Errorf("%s belongs to node %q, not %q; correct --data-dir or --node-id", path, dir.Node(), node)
	}
	return write(dir)
}
