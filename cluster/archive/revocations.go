package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/cluster/state/certstate"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/storage/bucket"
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

	// Read every log object, not only those whose names announce a revocation: a stolen node can sign a false name.
	for e, err := range c.Entries(ctx, newest.Index, math.MaxUint64) {
		if err != nil {
			return nil, false, err
		}
		if e.Applies() {
			view = view.PreviewRevocations(apply.Limits{}, e.Data)
		}
	}

	return view, c.periodOf(newest).Last == c.Newest, nil
}

func (c *Catalog) stateOf(ctx context.Context, b Base) (*state.View, error) {
	s, err := c.Open(ctx, b)
	if err != nil {
		return nil, err
	}
	return s.State()
}

// Refusing returns a copy of trust that refuses exactly the given revoked signers. Writers and readers both use it, so
// they agree on which bases and log objects count.
func Refusing(trust identity.SignerTrust, revoked ...certstate.Revocation) identity.SignerTrust {
	trust.Revoked = identity.Revocations{}
	for _, r := range revoked {
		e := r.Entry()
		trust.Revoked.Add(e.Identity, e.SPKI, e.Issuer, e.Serial)
	}
	return trust
}

// revokedError is ErrRevoked with the head of the object.
type revokedError struct{ *Object }

func (e *revokedError) Unwrap() error { return ErrRevoked }
func (e *revokedError) Error() string {
	return fmt.Sprintf("%v: node %s, with the key %s", ErrRevoked, e.Node, e.signer.Key())
}

// signedUnder reports whether the signer of an object is trusted.
func (o *Object) signedUnder(trust identity.SignerTrust) bool {
	return trust.Check(o.signer, o.Node, o.Signed) == nil
}

// withTrustHint adds to ErrRevoked the flags that would accept the object. It returns other errors unchanged.
func (c *Catalog) withTrustHint(err error) error {
	refused, ok := errors.AsType[*revokedError](err)
	if !ok {
		return err
	}

	var flags strings.Builder
	for _, r := range c.revoked {
		if !refused.signedUnder(Refusing(c.Trust, r)) {
			flags.WriteString(" --trust-revoked " + r.Value)
		}
	}
	return fmt.Errorf("%w; if you are sure that nobody wrote it with a compromised key, use%s", err, flags.String())
}

// RefuseRevoked returns a catalog that refuses the bases and log objects of revoked signers with ErrRevoked. It ignores
// the revocations whose values are in except.
//
// A thief with a node's key can write a base that omits the node's revocation, or entries that lift it. So any signer
// can add a revocation, but only a signer that was never revoked can lift one.
func (c *Catalog) RefuseRevoked(ctx context.Context, except []string) (*Catalog, error) {
	// Use all histories, so that choosing one cannot hide a revocation.
	steps, err := cmp.Or(c.whole, c).revocationSteps(ctx)
	if err != nil {
		return nil, err
	}

	var everRevoked []certstate.Revocation
	for _, s := range steps {
		everRevoked = append(everRevoked, s.added...)
	}
	neverRevoked := Refusing(c.Trust, everRevoked...)

	// Replay the steps in order. A base replaces the whole list, and an entry removes single revocations.
	listed := map[certstate.Revocation]bool{}
	for _, s := range steps {
		if (s.complete || len(s.removed) > 0) && s.by.signedUnder(neverRevoked) {
			maps.DeleteFunc(listed, func(r certstate.Revocation, _ bool) bool { return s.complete || s.removed[r] })
		}
		for _, r := range s.added {
			listed[r] = true
		}
	}

	refusing := *c
	refusing.revoked = slices.DeleteFunc(slices.Collect(maps.Keys(listed)), func(r certstate.Revocation) bool {
		return slices.Contains(except, r.Value)
	})
	refusing.Trust = Refusing(c.Trust, refusing.revoked...)
	return &refusing, nil
}

// revocationStep is how one base or one entry changes the revocation list. Its revocations have only Kind, Value and
// Issuer set, so that they can be compared.
type revocationStep struct {
	by       *Object // identifies the signer
	added    []certstate.Revocation
	removed  map[certstate.Revocation]bool
	complete bool // the step is a base, so added is the whole list
}

// stepBetween returns the revocations that were added and removed between two states.
func stepBetween(by *Object, before, after *state.View) revocationStep {
	// Every earlier revocation counts as removed until it is found in the later state.
	s := revocationStep{by: by, removed: map[certstate.Revocation]bool{}}
	for _, r := range before.Revocations() {
		s.removed[certstate.Revocation{Kind: r.Kind, Value: r.Value, Issuer: r.Issuer}] = true
	}

	for _, r := range after.Revocations() {
		r = certstate.Revocation{Kind: r.Kind, Value: r.Value, Issuer: r.Issuer}
		if !s.removed[r] {
			s.added = append(s.added, r)
		}
		delete(s.removed, r)
	}
	return s
}

// revocationSteps returns the changes of the revocation list in the order of the log. It reads the last base of each
// signer, and every log object with revocations, even where objects overlap. So the objects of one signer cannot hide
// those of another. Unusable objects are skipped.
func (c *Catalog) revocationSteps(ctx context.Context) (steps []revocationStep, _ error) {
	heads := make([]*Object, len(c.bases))
	err := c.eachHead(ctx, func(i int, o *Object, err error) error {
		if err == nil {
			heads[i] = o.withoutContent()
		}
		return ignoreUnusable(err)
	})
	if err != nil {
		return nil, err
	}

	lastBase := map[string]int{} // by the signer's key, the position of its last base
	for i, o := range heads {
		if o != nil {
			lastBase[o.signer.Key()] = i
		}
	}

	logs := c.logs
	empty := state.New(apply.Limits{}).View()
	view := empty
	for i, b := range c.bases {
		if heads[i] != nil && lastBase[heads[i].signer.Key()] == i {
			if v, err := c.stateOf(ctx, b); err == nil {
				step := stepBetween(heads[i], empty, v)
				step.complete = true
				steps = append(steps, step)
				view = v
			} else if ignoreUnusable(err) != nil {
				return nil, err
			}
		}

		// Go through the log objects up to the next base, or through all the rest after the last base.
		for ; len(logs) > 0 && (i+1 == len(c.bases) || logs[0].Last <= c.bases[i+1].Index); logs = logs[1:] {
			if !logs[0].Revokes {
				continue
			}

			by, entries, err := c.readSigned(ctx, logs[0])
			if ignoreUnusable(err) != nil {
				return nil, err
			}

			for _, e := range entries {
				if e.Applies() && state.HasRevocations(e.Data) {
					// The length of the list is not limited here, so that filling it up cannot hide a revocation.
					next := view.PreviewRevocations(apply.Limits{Revocations: math.MaxInt}, e.Data)
					steps = append(steps, stepBetween(by, view, next))
					view = next
				}
			}
		}
	}

	return steps, nil
}

// withoutContent returns a copy that only identifies the signer, so that keeping it does not keep the read buffers.
func (o *Object) withoutContent() *Object {
	return &Object{Node: o.Node, Signed: o.Signed, signer: o.signer}
}

// ignoreUnusable returns nil if err says that an object is missing or cannot be used; a restore that needs the object
// will report that. It returns any other error, such as a failure of the bucket.
func ignoreUnusable(err error) error {
	for _, unusable := range []error{ErrCorrupt, ErrUntrusted, ErrWrongKey, format.ErrNewer, bucket.ErrNotFound} {
		if errors.Is(err, unusable) {
			return nil
		}
	}
	return err
}
