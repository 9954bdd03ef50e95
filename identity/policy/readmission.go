package policy

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// Readmission notes that a policy version has begun to allow certificates that the version before it refused. If such a
// certificate was issued under an earlier version, it has ended once, and stays ended.
type Readmission struct {
	Key     string // a part of a mark, as in oidcRule.admissions; "" stands for all marks
	AboveMs int64  // the longest lifetime that the version before allowed; 0 if it allowed none
	Version uint64
	AtMs    int64 // log time, unix ms
}

func (r Readmission) compareKey(other Readmission) int { return strings.Compare(r.Key, other.Key) }

// Readmitted returns the readmissions for replacing one document by another, sorted by key, and without Version and
// AtMs. An invalid document allows no certificate.
func Readmitted(before, after []byte) (list []Readmission) {
	allowed := admissionsOf(after)
	if len(allowed) == 0 {
		return nil
	}

	allowedBefore := admissionsOf(before)
	for key, lifetimeMs := range allowed {
		if lifetimeMs > allowedBefore[key] {
			list = append(list, Readmission{Key: key, AboveMs: allowedBefore[key]})
		}
	}

	slices.SortFunc(list, Readmission.compareKey)
	return list
}

// admissionsOf returns the longest lifetime in ms that a document allows for each Readmission.Key.
func admissionsOf(doc []byte) map[string]int64 {
	d, err := parse(doc)
	if err != nil {
		return nil
	}

	longest := map[string]int64{}
	for _, r := range d.oidc {
		for _, key := range r.admissions() {
			longest[key] = max(longest[key], r.lifetime.Milliseconds())
		}
	}
	return longest
}

// admissions returns a key for each holder and each signer that the rule allows. Rules with the same identity template
// have the same signers, so a mark is allowed exactly while the keys of both its parts are.
func (r *oidcRule) admissions() []string {
	keys := slices.Collect(maps.Keys(r.holders))
	for signer := range r.signers {
		keys = append(keys, r.signerKey(signer))
	}
	return keys
}

func (r *oidcRule) signerKey(signer string) string { return digestOf(signer, r.identity.text) }

// SetReadmissions gives the policy those of its version and earlier ones, sorted by key. Call it before other
// goroutines use p. The list must not change afterwards.
func (p *Policy) SetReadmissions(list []Readmission) { p.readmissions = list }

// CheckUnbroken is CheckMark for every version since issuedUnder, the policy version that has issued the certificate.
func (p *Policy) CheckUnbroken(id, mark string, lifetime time.Duration, issuedUnder uint64) error {
	if err := p.CheckMark(id, mark, lifetime); err != nil {
		return err
	}

	signer, holder, _ := strings.Cut(mark, " ")
	rule := p.oidc[slices.IndexFunc(p.oidc, func(r *oidcRule) bool { return r.holders[holder] })]

	for _, key := range []string{"", holder, rule.signerKey(signer)} {
		first, _ := slices.BinarySearchFunc(p.readmissions, Readmission{Key: key}, Readmission.compareKey)
		for _, r := range p.readmissions[first:] {
			if r.Key != key {
				break
			}
			if r.Version > issuedUnder && !fitsLifetime(lifetime, time.Duration(r.AboveMs)*time.Millisecond) {
				return ErrRuleGone
			}
		}
	}
	return nil
}
