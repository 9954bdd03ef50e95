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

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/bucket"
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
	return s.State()
}

// Refusing returns who may sign bases and log objects, given revocations. Writers and readers decide with it.
func Refusing(trust identity.SignerTrust, revoked ...state.Revocation) identity.SignerTrust {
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

// withRevocations adds to ErrRevoked how to accept the object.
func (c *Catalog) withRevocations(err error) error {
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
	return fmt.Errorf("%w; if no thief can have written it, use%s", err, flags.String())
}

// RefuseRevoked returns a catalog that refuses the bases and log objects of revoked signers with ErrRevoked. It leaves
// out the revocations whose values are in except.
//
// A stolen node can add a base without its revocation, or entries that hide it or take it back. So whatever any signer
// says is revoked counts, until a signer whom nobody has revoked says otherwise.
func (c *Catalog) RefuseRevoked(ctx context.Context, except []string) (*Catalog, error) {
	steps, err := cmp.Or(c.whole, c).revocationSteps(ctx)
	if err != nil {
		return nil, err
	}

	var ever []state.Revocation
	for _, s := range steps {
		ever = append(ever, s.added...)
	}

	honest := Refusing(c.Trust, ever...)
	listed := map[state.Revocation]bool{}
	for _, s := range steps {
		if (s.complete || len(s.removed) > 0) && s.by.signedUnder(honest) {
			maps.DeleteFunc(listed, func(r state.Revocation, _ bool) bool { return s.complete || s.removed[r] })
		}
		for _, r := range s.added {
			listed[r] = true
		}
	}

	refusing := *c
	refusing.revoked = slices.DeleteFunc(slices.Collect(maps.Keys(listed)), func(r state.Revocation) bool {
		return slices.Contains(except, r.Value)
	})
	refusing.Trust = Refusing(c.Trust, refusing.revoked...)
	return &refusing, nil
}

// revocationStep is what a base or an entry says about revocations. They have only Kind, Value and Issuer.
type revocationStep struct {
	by       *Object
	added    []state.Revocation
	removed  map[state.Revocation]bool
	complete bool // added is the whole list
}

// stepBetween compares two states.
func stepBetween(by *Object, before, after *state.View) revocationStep {
	s := revocationStep{by: by, removed: map[state.Revocation]bool{}}
	for _, r := range before.Revocations() {
		s.removed[state.Revocation{Kind: r.Kind, Value: r.Value, Issuer: r.Issuer}] = true
	}
	for _, r := range after.Revocations() {
		if r = (state.Revocation{Kind: r.Kind, Value: r.Value, Issuer: r.Issuer}); !s.removed[r] {
			s.added = append(s.added, r)
		}
		delete(s.removed, r)
	}
	return s
}

// revocationSteps reads the last base of each signer, and all log objects with revocations, even those that overlap.
func (c *Catalog) revocationSteps(ctx context.Context) (steps []revocationStep, _ error) {
	heads := make([]*Object, len(c.bases))
	last := map[string]int{}
	err := c.eachHead(ctx, func(i int, o *Object, err error) error {
		if err == nil {
			heads[i] = o.withoutContent()
		}
		return unlessUseless(err)
	})
	if err != nil {
		return nil, err
	}

	for i, o := range heads {
		if o != nil {
			last[o.signer.Key()] = i
		}
	}

	logs := c.logs
	empty := state.New(state.Limits{}).View()
	view := empty
	for i, b := range c.bases {
		if heads[i] != nil && last[heads[i].signer.Key()] == i {
			if v, err := c.stateOf(ctx, b); err == nil {
				view, steps = v, append(steps, stepBetween(heads[i], empty, v))
				steps[len(steps)-1].complete = true
			} else if unlessUseless(err) != nil {
				return nil, err
			}
		}
		for ; len(logs) > 0 && (i+1 == len(c.bases) || logs[0].Last <= c.bases[i+1].Index); logs = logs[1:] {
			if !logs[0].Revokes {
				continue
			}

			by, entries, err := c.readSigned(ctx, logs[0])
			if unlessUseless(err) != nil {
				return nil, err
			}

			for _, e := range entries {
				if e.Applies() && state.HasRevocations(e.Data) {
					next := view.PreviewRevocations(state.Limits{Revocations: math.MaxInt}, e.Data)
					view, steps = next, append(steps, stepBetween(by, view, next))
				}
			}
		}
	}

	return steps, nil
}

// withoutContent returns who has signed an object, without its buffers.
func (o *Object) withoutContent() *Object {
	return &Object{Node: o.Node, Signed: o.Signed, signer: o.signer}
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
