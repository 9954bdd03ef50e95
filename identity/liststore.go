package identity

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"time"
)

// Limits of the lists of unknown issuers that are kept after their source has stopped offering them.
const (
	unverifiedMax      = 16
	unverifiedBytesMax = 16 << 20
)

// listStore decides which revocation lists are in force. Whoever controls a file or a URL can withhold a list, or offer
// an old one. So the store keeps the newest verified list of each listScope and source, until the operator removes its
// file. One CA may number its lists separately at each source, as the clusters of a replicated Vault do. So an older
// list counts too, while a source offers it.
//
// Source.loading guards it.
type listStore struct {
	folder  listFolder
	sources map[string]*listSource // by the name of the file, or the URL
	kept    []*keptList            // in the order of their arrival
	log     listLog

	// verified gets a signal when a handshake has verified a list. Its signer must be saved before a crash loses it.
	verified chan struct{}
}

// listSource is the result of reading a file or URL the last time.
type listSource struct {
	text  [32]byte // the hash of what was read
	lists []*revocationList
	err   error

	// complete says that lists has all that the source offers. That is unknown before the first read, and in an outage.
	complete bool
}

// isUnread reports whether no attempt to read the source has ended yet.
func (s *listSource) isUnread() bool { return !s.complete && s.err == nil }

// keptList is a list in force.
type keptList struct {
	*revocationList
	source string // one of fetchedFrom that offers its scope; "" if none does any more

	// fetchedFrom has each source that has delivered this list. It is saved with the list, so a node that loses the list
	// also forgets that it has fetched it.
	fetchedFrom []string

	file  fs.FileInfo // its file in the folder, as it was read or written; nil until then
	dirty bool        // source or fetchedFrom has changed since

	savedSigner *x509.Certificate // the one in that file
}

// activeList is a list in one snapshot.
type activeList struct {
	*revocationList
	superseded bool // A newer list has come, or none will, because its sources offer no list of its scope any more.
}

func newListStore(o *Options) *listStore {
	s := &listStore{folder: listFolder(o.CRLDir), sources: map[string]*listSource{},
		log: listLog{logger: cmp.Or(o.Logger, slog.New(slog.DiscardHandler))}, verified: make(chan struct{}, 1)}
	s.setSources(o.CRLFile, o.CRLURLs)
	return s
}

// setSources adds new sources, and forgets those that are not named.
func (s *listStore) setSources(file string, urls []string) {
	next := map[string]*listSource{}
	for _, name := range append([]string{file}, urls...) {
		if name != "" {
			next[name] = cmp.Or(s.sources[name], &listSource{})
		}
	}

	s.sources = next
}

// offer takes the content of a source, or the error of reading it. It reports whether that differs from the last time.
func (s *listStore) offer(name string, text []byte, err error) (changed bool) {
	last := s.sources[name]
	if last == nil { // The source was removed from the configuration during the request.
		return false
	}

	if err != nil {
		s.sources[name] = &listSource{err: err, complete: errors.Is(err, fs.ErrNotExist)}
		return fmt.Sprint(err) != fmt.Sprint(last.err)
	}

	next := &listSource{text: sha256.Sum256(text)}
	if next.text == last.text {
		return false
	}

	next.lists, next.err = parseLists(name, text)
	next.refuseUnsupported(name)
	next.complete = next.err == nil
	s.sources[name] = next
	return true
}

// update puts the offered lists in force if they are newer, and saves them. issuers are the CAs in the node's files.
// The error is about files in the folder that cannot be read.
func (s *listStore) update(issuers []*x509.Certificate) (problems []string, err error) {
	loaded, err := s.folder.load(s.kept)
	for _, l := range s.kept {
		if !slices.Contains(loaded, l) {
			// Only the operator causes this, and a server must not be able to hide it.
			s.log.logger.Warn("the file of a revocation list was removed or replaced, so its revocations may no longer apply; "+
				"if that was a mistake, copy it from another node", "file", l.file.Name())
		}
	}

	s.kept = slices.Clone(loaded)
	s.addOffered()

	// A client may have presented the signer of an earlier list.
	for _, l := range s.kept {
		if signer := l.knownSigner(); signer != nil {
			issuers = append(slices.Clip(issuers), signer)
		}
	}
	for _, l := range s.kept {
		_ = slices.ContainsFunc(issuers, l.signedBy) // The list remembers its signer.
		l.reportTo(s.verified)
	}

	s.dropReplaced()
	s.noteSources()
	s.dropUnverified()

	if saveErr := s.folder.save(s.kept, loaded); saveErr != nil {
		problems = append(problems, "a revocation list is in force, but would not survive a "+
			"restart: "+saveErr.Error()+"; check the free space and the permissions of the data directory")
	}
	if err != nil {
		problems = append(problems, err.Error())
	}

	return append(problems, s.sourceProblems()...), err
}

// addOffered adds the lists of all sources to kept.
func (s *listStore) addOffered() {
	for _, name := range slices.Sorted(maps.Keys(s.sources)) {
		lists := s.sources[name].lists
		for i, l := range lists {
			same := slices.IndexFunc(s.kept, func(k *keptList) bool { return k.hash == l.hash })
			if same < 0 {
				s.kept = append(s.kept, &keptList{revocationList: l, source: name, fetchedFrom: []string{name}})
				continue
			}

			lists[i] = s.kept[same].revocationList // That one may know its signer already.
			s.kept[same].addFetchedFrom(name)
		}
	}
}

func (l *keptList) addFetchedFrom(source string) {
	if !slices.Contains(l.fetchedFrom, source) {
		l.fetchedFrom = append(l.fetchedFrom, source)
		l.dirty = true
	}
}

// newerFrom returns a kept list of the same scope that is newer than l, and that a source has delivered, or nil.
func (s *listStore) newerFrom(source string, l *revocationList) *keptList {
	for _, k := range s.kept {
		if slices.Contains(k.fetchedFrom, source) && compareLists(k.revocationList, l) > 0 && k.sameScope(l) {
			return k
		}
	}
	return nil
}

// isFetched reports whether the store keeps a list from a source. A list that can never count is as good as none.
func (s *listStore) isFetched(source string) bool {
	return slices.ContainsFunc(s.kept, func(l *keptList) bool {
		return slices.Contains(l.fetchedFrom, source) && l.knownFlaw() == nil && !s.isLoneDelta(l.revocationList)
	})
}

// dropReplaced leaves only the verified lists that are offered, or are the newest of their scope from some source. A
// list that is not verified replaces nothing.
func (s *listStore) dropReplaced() {
	var needed []*keptList
	for _, l := range s.kept {
		isNewestFrom := func(source string) bool { return s.newerFrom(source, l.revocationList) == nil }
		isNewest := slices.ContainsFunc(l.fetchedFrom, isNewestFrom) && s.absorber(l.revocationList) == nil
		isCopy := slices.ContainsFunc(needed, func(k *keptList) bool { return k.hash == l.hash })

		// A list that the operator has put into the folder has no source, and stays until it is removed.
		if !isCopy && (len(l.fetchedFrom) == 0 || isNewest || s.mayOffer(l)) {
			needed = append(needed, l)
		}
	}
	s.kept = needed
}

// noteSources finds the source of each list. A list keeps a source that fails, because it may return. But once it has
// none, a failure does not give it one again.
func (s *listStore) noteSources() {
	for _, l := range s.kept {
		name := l.source
		source := s.sources[name]
		if source == nil || !slices.Contains(l.fetchedFrom, name) ||
			source.complete && !slices.ContainsFunc(source.lists, l.sameScope) {
			name = ""
		}

		for _, other := range l.fetchedFrom {
			if name == "" && s.sources[other] != nil && slices.ContainsFunc(s.sources[other].lists, l.sameScope) {
				name = other
			}
		}

		l.dirty = l.dirty || name != l.source
		l.source = name
	}
}

// dropUnverified limits the lists of unknown issuers that no source offers.
func (s *listStore) dropUnverified() {
	var waiting []*keptList
	bytes := 0

	for _, l := range s.kept {
		if l.knownSigner() == nil && !s.mayOffer(l) {
			waiting = append(waiting, l)
			bytes += len(l.Raw)
		}
	}

	before := len(waiting)
	outdated := outdatedAmong(waiting)
	for len(waiting) > unverifiedMax || bytes > unverifiedBytesMax {
		i := nextToDrop(waiting, outdated)
		dropped := waiting[i]
		waiting = slices.Delete(waiting, i, i+1)
		bytes -= len(dropped.Raw)

		s.kept = slices.DeleteFunc(s.kept, func(l *keptList) bool { return l == dropped })
	}

	if len(waiting) < before {
		s.log.warn("too many revocation lists have an unknown issuer, so some that no source offers are dropped; if you "+
			"need one, name it in tls.crl or tls.crl_urls",
			"dropped", before-len(waiting))
	}
}

// mayOffer reports whether a source has a list, or has delivered no list at all since it had this one.
func (s *listStore) mayOffer(l *keptList) bool {
	for name, source := range s.sources {
		if slices.Contains(source.lists, l.revocationList) || name == l.source && len(source.lists) == 0 {
			return true
		}
	}
	return false
}

// outdatedAmong returns the unverified lists for which another one claims to be newer, and to have the same scope.
func outdatedAmong(lists []*keptList) map[*keptList]bool {
	type claim struct{ issuer, keyID, point, base string }
	newest := map[claim]*keptList{}
	outdated := map[*keptList]bool{}

	for _, l := range lists {
		scope := claim{string(l.RawIssuer), string(l.AuthorityKeyId), string(l.point), l.base.String()}

		switch other := newest[scope]; {
		case other == nil:
			newest[scope] = l
		case compareLists(l.revocationList, other.revocationList) > 0:
			newest[scope] = l
			outdated[other] = true
		default:
			outdated[l] = true
		}
	}

	return outdated
}

// nextToDrop returns the index of the unverified list that is needed least. waiting is in the order of arrival.
//
// Outdated lists go first, so that the newest list of a CA stays. But anybody can forge a list that claims to be newer.
// So the lists in the earlier half stay until they expire, whatever arrives after them.
func nextToDrop(waiting []*keptList, outdated map[*keptList]bool) int {
	now := time.Now()
	for i, l := range waiting {
		if outdated[l] && (l.isExpired(now) || i >= len(waiting)/2) {
			return i
		}
	}

	return len(waiting) - 1
}

// active returns the lists in force.
func (s *listStore) active() (lists []activeList) {
	for _, l := range s.kept {
		// A mirror that is behind must not lock clients out when its list expires.
		isOutdated := slices.ContainsFunc(l.fetchedFrom, func(source string) bool {
			return s.newerFrom(source, l.revocationList) != nil
		})
		if complete := s.absorber(l.revocationList); complete != nil && compareLists(complete, l.revocationList) > 0 {
			isOutdated = true
		}
		lists = append(lists, activeList{l.revocationList, l.source == "" || isOutdated})
	}
	return lists
}

// intermediates returns the known signers of the lists in force, besides roots.
func (s *listStore) intermediates() (signers []*x509.Certificate) {
	for _, l := range s.kept {
		signer := l.knownSigner()
		if signer != nil && !namesIssuer(signer, signer) && !slices.ContainsFunc(signers, signer.Equal) {
			signers = append(signers, signer)
		}
	}
	return signers
}

// sourceProblems says which sources fail, and which of their lists do not count.
func (s *listStore) sourceProblems() (problems []string) {
	for _, name := range slices.Sorted(maps.Keys(s.sources)) {
		if err := s.errorOf(name); err != nil {
			problems = append(problems, "revocations cannot arrive: "+err.Error())
		}

		// After a restart, the list that was kept covers the time until the first answer.
		if s.sources[name].isUnread() && !s.isFetched(name) {
			problems = append(problems, name+" has not been fetched yet, so the node may accept certificates that it "+
				"revokes; if this lasts, check that the node can reach that URL")
		}

		for _, l := range s.sources[name].lists {
			// A delta that has arrived before its complete list must not keep a node from starting.
			if s.lacksBase(l) && !s.isLoneDelta(l) {
				problems = append(problems, errNeedsBase(name, l).Error())
			}

			newer := s.newerFrom(name, l)
			if newer != nil && !slices.Contains(s.sources[name].lists, newer.revocationList) {
				problems = append(problems, fmt.Sprintf("%s has an older revocation list of %s than before, so the node "+
					"uses both; get a current list, or remove %s to go back", name, l.Issuer, s.folder.path(newer.revocationList)))
			}
		}
	}

	return problems
}

// errorOf returns why a source cannot be read, or why one of its lists can never count.
func (s *listStore) errorOf(name string) error {
	source := s.sources[name]
	if source == nil {
		return nil
	}

	// The base of a delta CRL may be at a URL whose first response is still to come.
	awaitsURL := slices.ContainsFunc(slices.Collect(maps.Values(s.sources)), (*listSource).isUnread)

	errs := []error{source.err}
	for _, l := range source.lists {
		if flaw := l.knownFlaw(); flaw != nil {
			errs = append(errs, fmt.Errorf("%s: the revocation list of %s: %w", name, l.Issuer, flaw))
		}
		if s.isLoneDelta(l) && !awaitsURL {
			errs = append(errs, errNeedsBase(name, l))
		}
	}
	return errors.Join(errs...)
}

// offeredUnverified returns the lists that have a source, but whose signer is unknown.
func offeredUnverified(lists []activeList) (waiting []activeList) {
	for _, l := range lists {
		if !l.superseded && l.knownSigner() == nil {
			waiting = append(waiting, l)
		}
	}
	return waiting
}

// stale returns the lists that are past their next update, and that a newer one should have replaced.
func stale(lists []activeList, now time.Time) (old []*revocationList) {
	for _, l := range lists {
		if l.isExpired(now) && !l.isRetired(lists, now) {
			old = append(old, l.revocationList)
		}
	}
	return old
}

// isRetired reports whether nobody needs a newer list in place of this one. Its revocations still count.
func (l activeList) isRetired(all []activeList, now time.Time) bool {
	signer := l.knownSigner()
	if !l.superseded || signer == nil || now.After(signer.NotAfter) {
		return l.superseded
	}

	return slices.ContainsFunc(all, func(other activeList) bool {
		return other.revocationList != l.revocationList && other.signedBy(signer) && !other.isExpired(now)
	})
}
