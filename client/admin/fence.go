package admin

import (
	"context"
	"fmt"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/internal/rpc"
	"github.com/waxwing-mq/waxwing/protocol"
)

// Fence declares that this cluster replaces the one from which it was recovered or restored, and returns the ID of that
// old cluster. The statement is signed with the client's key, and the nodes and clients of this cluster carry it to
// the old one. The old cluster then takes no more writes, provided that the signer is an administrator there and its
// certificate is still valid.
//
// Calling Fence again makes a new signature. It needs the permissions "admin" and "observe".
func (c *Cluster) Fence(ctx context.Context) (old string, err error) {
	info, err := c.Status(ctx)
	if err != nil {
		return "", err
	}
	if info.Ancestor == "" {
		return "", fmt.Errorf("cluster fence: %w: cluster %s was not recovered or restored from another one; connect to "+
			"the new cluster", client.ErrConflict, info.ID)
	}

	return info.Ancestor, c.fence(ctx, &info, info.Ancestor)
}

// FenceAncestor is Fence for any cluster that this one comes from, also through several restores.
func (c *Cluster) FenceAncestor(ctx context.Context, old string) error {
	info, err := c.Status(ctx)
	if err != nil {
		return err
	}

	return c.fence(ctx, &info, old)
}

func (c *Cluster) fence(ctx context.Context, info *ClusterInfo, old string) (err error) {
	signer := c.caller.Signer()
	f := &protocol.Fence{Old: old, New: info.ID, Epoch: info.Epoch, Signer: signer.Bytes()}
	f.Signature, err = signer.Sign(f.Statement())
	if err != nil {
		return fmt.Errorf("cluster fence: %w", err)
	}

	return c.change(ctx, "cluster fence", f.Old, rpc.Again, f)
}

// FenceGone says that an old cluster will never confirm its fence, which ends the alert. The fence is still offered.
// It needs the permission "admin".
func (c *Cluster) FenceGone(ctx context.Context, old string) error {
	return c.change(ctx, "cluster fence", old, rpc.Again, &protocol.FenceGone{Old: old})
}

// Unfence lets a fenced cluster serve again; see client.Options.AcceptFenced. The cluster that had replaced it cannot
// fence it again. It fails with client.ErrConflict if the cluster is not fenced. It needs the permission "admin".
func (c *Cluster) Unfence(ctx context.Context) error {
	return c.change(ctx, "cluster unfence", "", rpc.Once, &protocol.Unfence{})
}
