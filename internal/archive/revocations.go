package archive

import (
	"context"
	"errors"
	"math"
	"slices"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/archive/bucket"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/state"
)

// Revocations returns a state that has the newest revocations and tokens of the archive. complete is false if entries
// are missing that may have had more of them.
func (c *Catalog) Revocations(ctx context.Context) (view *state.View, complete bool, err error) {
	if len(c.bases) == 0 {
		return nil, false, c.notRestorable("the cluster")
	}
	newest := c.bases[len(c.bases)-1]
	if view, err = c.stateOf(ctx, newest); err != nil {
		return nil, false, err
	}
	for e, err := range c.Entries(ctx, newest.Index, math.MaxUint64) { // all: a name can lie about its changes
		if err != nil {
			return nil, false, err
		}
		if e.Applies() {
			view = view.PreviewRevocations(state.Limits{}, e.Data)
		}
	}
	return view, c.periodOf(newest).Last == c.Newest, nil
}

func (c *Catalog) stateOf(ctx context.Context, b Base) (*state.View, error) {
	s, err := c.Open(ctx, b)
	if err != nil {
		return nil, err
	}
	m, err := state.Restore(state.Limits{}, s.checkpoint)
	if err != nil {
		return nil, &ObjectError{b.Name(c.Cluster), err}
	}
	return m.View(), nil
}

// RefuseRevoked returns a catalog that refuses the bases and log objects of revoked signers with ErrRevoked.
//
// A stolen node can add a base without its revocation, or entries that hide it or take it back. So whatever any signer
// says is revoked counts: in its last base, and in all log objects, even those that overlap.
func (c *Catalog) RefuseRevoked(ctx context.Context) (*Catalog, error) {
	signers := make([]string, len(c.bases))
	err := c.eachHead(ctx, func(i int, o *Object, err error) error {
		if err == nil {
			signers[i] = o.signer.Key()
		}
		return unlessUseless(err)
	})
	if err != nil {
		return nil, err
	}
	refusing, logs, view := *c, c.logs, state.New(state.Limits{}).View()
	refusing.Trust.Revoked = identity.Revocations{}
	note := func(v *state.View) {
		view = v
		for _, r := range v.Revocations() {
			e := r.Entry()
			refusing.Trust.Revoked.Add(e.Identity, e.SPKI, e.Issuer, e.Serial)
		}
	}
	for i, b := range c.bases {
		if signers[i] != "" && !slices.Contains(signers[i+1:], signers[i]) {
			if v, err := c.stateOf(ctx, b); err == nil {
				note(v)
			} else if unlessUseless(err) != nil {
				return nil, err
			}
		}
		for ; len(logs) > 0 && (i+1 == len(c.bases) || logs[0].Last <= c.bases[i+1].Index); logs = logs[1:] {
			if !logs[0].Revokes {
				continue
			}
			entries, err := c.readLog(ctx, logs[0])
			if unlessUseless(err) != nil {
				return nil, err
			}
			for _, e := range entries {
				if e.Applies() && state.HasRevocations(e.Data) {
					note(view.PreviewRevocations(state.Limits{Revocations: math.MaxInt}, e.Data))
				}
			}
		}
	}
	return &refusing, nil
}

// unlessUseless drops the error about an object that nobody could use. A restore that needs it will report it.
func unlessUseless(err error) error {
	for _, useless := range []error{ErrCorrupt, ErrUntrusted, ErrWrongKey, format.ErrNewer, bucket.ErrNotFound} {
		if errors.Is(err, useless) {
			return nil
		}
	}
	return err
}
