package recovery

import (
	"errors"
	"fmt"

	"github.com/waxwing-mq/waxwing/cluster/datadir"
)

// ResetPolicy leaves a policy in the folder of a stopped node, which proposes it at its next start. It touches neither
// log nor state, so replicas cannot diverge, and it creates no folder. The caller has compiled the document.
func ResetPolicy(path, node string, document []byte) (err error) {
	if len(document) == 0 {
		return errors.New("the policy is empty; write one that gives somebody the right admin")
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
	return dir.SetPolicyReset(&datadir.PolicyReset{Document: document})
}
