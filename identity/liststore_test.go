package identity_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
)

const listURL = "http://ca.example/crl"

// listScene has a node, and an issuing CA that only clients present. Its client bad gets revoked.
type listScene struct {
	*testing.T
	root, issuing *authority
	good, bad     tls.Certificate
	options       identity.Options
	source        *identity.Source
}

// withEachSource runs a test with a file and with a URL as the source of lists.
func withEachSource(t *testing.T, test func(s *listScene)) {
	for _, kind := range []string{"file", "URL"} {
		t.Run(kind, func(t *testing.T) {
			s := &listScene{T: t, root: authorityOf(t, "root", nil, nil, nil)}
			s.issuing = authorityOf(t, "issuing", s.root, nil, nil)
			s.good = s.issuing.leaf(identitytest.Odd{}, s.issuing)
			s.bad = s.issuing.leaf(identitytest.Odd{}, s.issuing)

			s.options = filesBelow(t, s.root, s.root.list(time.Hour))
			s.options.CRLDir = filepath.Join(t.TempDir(), "crl")
			s.options.RefuseExpiredCRLs = true
			if kind == "URL" {
				s.options.CRLFile = ""
				s.options.CRLURLs = []string{listURL}
			}

			s.restart()
			test(s)
		})
	}
}

func (s *listScene) restart() { s.source = opened(s.T, s.options) }

// offer replaces the content of the source.
func (s *listScene) offer(text []byte) {
	if s.options.CRLFile != "" {
		rewrite(s.T, s.options.CRLFile, text)
	}

	s.source.OfferLists(listURL, text, nil)
	s.source.Reload() // The problems repeat its error.
}

// want checks both clients. Then it reloads, as the node does once a minute.
func (s *listScene) want(when string, good, bad identity.Reason) {
	s.Helper()
	_, err := presentTo(s.source, &s.good)
	refusedFor(s.T, when+", the good client", err, good)
	_, err = presentTo(s.source, &s.bad)
	refusedFor(s.T, when+", the revoked client", err, bad)

	s.source.Reload()
}

// wantProblem checks that there is a problem with a text, or none at all.
func (s *listScene) wantProblem(text string) {
	s.Helper()
	got := strings.Join(s.source.ListProblems(), "\n")
	if !strings.Contains(got, text) || text == "" && got != "" {
		s.Errorf("the problems are %q, want %q", got, text)
	}
}

func (s *listScene) files(pattern string) []string {
	names, _ := filepath.Glob(filepath.Join(s.options.CRLDir, pattern))
	return names
}

func TestOlderListLiftsNoRevocation(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		older := s.issuing.list(time.Hour)
		s.offer(s.issuing.list(time.Hour, s.bad.Leaf))
		s.want("at first", "", identity.ReasonRevoked)
		s.wantProblem("")

		s.offer(older)
		s.want("with an older list", "", identity.ReasonRevoked)
		s.wantProblem("older revocation list")

		s.restart()
		s.offer(older)
		s.wantProblem("older revocation list") // The node knows the signer before any client has come.
		s.want("after a restart", "", identity.ReasonRevoked)

		s.offer(s.issuing.list(time.Hour))
		s.want("with a newer list", "", "")
		s.wantProblem("")
	})
}

// TestEachURLOfOneCAHasItsOwnLists: each cluster of a replicated Vault numbers its own lists, under one key.
func TestEachURLOfOneCAHasItsOwnLists(t *testing.T) {
	const replicaURL = "http://replica.example/crl"
	withEachSource(t, func(s *listScene) {
		s.options.CRLURLs = append(s.options.CRLURLs, replicaURL)
		s.restart()

		older := s.issuing.list(time.Hour)
		revoking := s.issuing.list(time.Hour, s.bad.Leaf)
		s.source.OfferLists(replicaURL, revoking, nil)
		s.offer(s.issuing.list(time.Hour))
		s.want("at first", "", identity.ReasonRevoked)
		s.want("once the signer is known", "", identity.ReasonRevoked)
		s.wantProblem("")

		s.restart()
		s.source.OfferLists(replicaURL, older, nil)
		s.offer(s.issuing.list(time.Hour))
		s.want("with an older list at the replica", "", identity.ReasonRevoked)
		s.wantProblem(replicaURL + " has an older revocation list")

		s.source.OfferLists(replicaURL, s.issuing.list(time.Hour), nil)
		s.want("with a newer list at the replica", "", "")
		if files := s.files("issuing-*"); len(files) != 2 {
			s.Errorf("the node keeps %q, want one list of each source", files)
		}
	})
}

// TestMirrorThatIsBehindLocksNobodyOut lets the list of a mirror expire.
func TestMirrorThatIsBehindLocksNobodyOut(t *testing.T) {
	const mirrorURL = "http://mirror.example/crl"
	withEachSource(t, func(s *listScene) {
		s.options.CRLURLs = append(s.options.CRLURLs, mirrorURL)
		s.restart()

		expired := s.issuing.list(-time.Minute)
		s.source.OfferLists(mirrorURL, expired, nil)
		s.offer(expired)

		s.restart()
		s.source.OfferLists(mirrorURL, expired, nil)
		s.offer(s.issuing.list(time.Hour, s.bad.Leaf))
		_, _ = presentTo(s.source, &s.good) // The node learns the signer.
		if err := s.source.Reload(); err != nil {
			s.Fatal(err)
		}
		s.want("with a mirror that is behind", "", identity.ReasonRevoked)
		s.wantProblem("")
	})
}

// TestListOfOneURLAtAnotherHidesNothing: after a mistake of a proxy, and in a file that has the lists of both URLs.
func TestListOfOneURLAtAnotherHidesNothing(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		revoking := s.issuing.list(time.Hour, s.bad.Leaf)
		higher := s.issuing.list(time.Hour)

		s.offer(slices.Concat(higher, revoking))
		s.want("with both lists", "", identity.ReasonRevoked)
		s.want("once the signer is known", "", identity.ReasonRevoked)
		s.wantProblem("")

		s.offer(higher)
		s.offer(revoking)
		s.want("with its own list again", "", identity.ReasonRevoked)
	})
}

// TestStoredListOfSeveralSourcesHidesNone reads a file in which 0.3.0 has named each source that offers the scope.
func TestStoredListOfSeveralSourcesHidesNone(t *testing.T) {
	const replicaURL = "http://replica.example/crl"
	withEachSource(t, func(s *listScene) {
		revoking := s.issuing.list(time.Hour, s.bad.Leaf)
		s.offer(s.issuing.list(time.Hour))
		s.want("at first", "", "")

		file := s.files("issuing-*")[0]
		text, err := os.ReadFile(file)
		if err != nil {
			s.Fatal(err)
		}
		rewrite(s.T, file, append(fmt.Appendf(nil, "Fetched: %q\n", replicaURL), text...))

		s.options.CRLURLs = append(s.options.CRLURLs, replicaURL)
		s.restart()
		s.source.OfferLists(replicaURL, revoking, nil)
		s.want("with the replica's list", "", identity.ReasonRevoked)
	})
}

func TestListOutlivesItsSourceUntilItIsDropped(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		s.offer(s.issuing.list(time.Hour, s.bad.Leaf))
		s.want("at first", "", identity.ReasonRevoked)

		// The CA has a new intermediate of the same name, and its URL has only that one's list.
		s.offer(authorityOf(s.T, "issuing", s.root, nil, nil).list(time.Hour))
		s.want("with the list of a new intermediate", "", identity.ReasonRevoked)

		s.options.CRLFile = ""
		s.options.CRLURLs = nil
		s.restart()
		s.want("without any source", "", identity.ReasonRevoked)

		for _, file := range s.files("issuing-*") {
			if err := os.Remove(file); err != nil {
				s.Fatal(err)
			}
		}
		s.source.Reload()
		s.want("after the operator has dropped it", "", "")
	})
}

func TestListCanBeCopiedFromAnotherNode(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		s.offer(s.issuing.list(time.Hour))
		s.want("at first", "", "")

		file := s.files("issuing-*")[0]
		rewrite(s.T, file, append(s.issuing.list(time.Hour, s.bad.Leaf), pemOf("CERTIFICATE", s.issuing.cert.Raw)...))
		s.source.Reload()
		s.want("with the copy", "", identity.ReasonRevoked)

		rewrite(s.T, file, nil)
		s.source.Reload()
		s.want("during another copy", "", identity.ReasonRevoked)
	})
}

func TestSignerIsSavedAsSoonAsAClientPresentsIt(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		s.offer(s.issuing.list(time.Hour, s.bad.Leaf))
		s.source.ForgetVerified()

		presentTo(s.source, &s.good)
		if !s.source.ForgetVerified() {
			s.Error("nothing makes the node save the list before its next poll")
		}
	})
}

func TestIntermediateThatMaySignNoListsSwitchesNoneOff(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		earlier := authorityOf(s.T, "issuing", s.root, s.issuing.key, func(c *x509.Certificate) {
			c.KeyUsage = x509.KeyUsageCertSign
		})
		s.offer(s.issuing.list(time.Hour, s.bad.Leaf))

		thief := s.bad
		thief.Certificate = [][]byte{s.bad.Certificate[0], earlier.cert.Raw}
		presentTo(s.source, &thief)
		s.want("after the earlier intermediate", "", identity.ReasonRevoked)
	})
}

func TestDamagedCopyOfAListStopsTheStart(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		s.offer(s.issuing.list(time.Hour, s.bad.Leaf))
		s.want("at first", "", identity.ReasonRevoked)

		file := s.files("issuing-*")[0]
		rewrite(s.T, file, []byte("nothing"))
		if _, err := identity.Open(s.options); err == nil || !strings.Contains(err.Error(), file) {
			s.Errorf("got %v, want an error that names the file", err)
		}
	})
}

func TestMissingFileStopsOnlyANodeWithoutLists(t *testing.T) {
	root := authorityOf(t, "root", nil, nil, nil)
	s := &listScene{T: t, good: root.leaf(identitytest.Odd{}), bad: root.leaf(identitytest.Odd{})}
	s.options = filesBelow(t, root, root.list(time.Hour, s.bad.Leaf))
	s.options.CRLDir = t.TempDir()
	s.restart()

	if err := os.Remove(s.options.CRLFile); err != nil {
		t.Fatal(err)
	}

	// The first start notes that the list has lost its source, which must not stop the second.
	for range 2 {
		s.restart()
		s.want("without the file", "", identity.ReasonRevoked)
		s.wantProblem(s.options.CRLFile)
	}

	s.options.CRLDir = t.TempDir()
	if _, err := identity.Open(s.options); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a node without lists got %v, want an error about the missing file", err)
	}

	// A list that cannot be verified revokes nobody, so it is no reason to start either.
	unrelated := filesBelow(t, root, authorityOf(t, "unrelated", nil, nil, nil).list(time.Hour))
	unrelated.CRLDir = s.options.CRLDir
	opened(t, unrelated)
	if _, err := identity.Open(s.options); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a node with only an unverified list got %v, want an error about the missing file", err)
	}
}

func TestExpiredListWithoutSourceLocksNobodyOut(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		old := s.issuing.listAt("http://old/crl", -time.Minute, s.bad.Leaf)
		current := s.issuing.listAt("http://new/crl", time.Hour)

		s.offer(append(old, current...))
		s.want("while both are offered", identity.ReasonOldCRL, identity.ReasonRevoked)
		s.wantProblem("past its next update")

		s.offer(current)
		s.want("after the point has moved", "", identity.ReasonRevoked)
		s.wantProblem("")

		s.offer([]byte("<html>"))
		s.want("while the source fails", "", identity.ReasonRevoked)

		s.offer(current)
		s.restart()
		s.want("after a restart", "", identity.ReasonRevoked)

		s.offer(s.issuing.listAt("http://new/crl", -time.Minute))
		s.want("without a current list", identity.ReasonOldCRL, identity.ReasonRevoked)
	})
}

func TestOutageOfAURLIsNotItsEnd(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		const second = "http://ca.example/second"
		s.source.SetListURLs([]string{listURL, second})
		s.offer(s.issuing.listAt("http://first/crl", time.Hour))
		s.source.OfferLists(second, s.issuing.listAt(second, -time.Minute, s.bad.Leaf), nil)
		s.want("at first", identity.ReasonOldCRL, identity.ReasonRevoked)

		s.source.OfferLists(second, nil, errors.New("connection refused"))
		s.want("in an outage", identity.ReasonOldCRL, identity.ReasonRevoked)
		s.wantProblem("connection refused")

		s.source.OfferLists(second, nil, fs.ErrNotExist)
		s.want("when the server has no such list", "", identity.ReasonRevoked)
	})
}

func TestUnverifiedListsAreBoundedAndReplaceNothing(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		s.offer(s.issuing.list(time.Hour, s.bad.Leaf)) // No client has presented this issuer yet.

		for i := range 40 {
			// The last name could pass for a block of the file in which the list is kept.
			name := []string{"issuing", fmt.Sprint("other ", i), "---------BEGIN CERTIFICATE---------"}[i%3]
			s.offer(authorityOf(s.T, name, nil, nil, nil).list(time.Hour, s.good.Leaf))
		}
		if count := len(s.files("*unverified*")); count != 17 {
			s.Errorf("%d lists are kept, want 16 and the one that is offered", count)
		}

		s.restart()
		s.want("after forged lists and a restart", "", identity.ReasonRevoked)
	})
}

func TestNewestUnverifiedListStays(t *testing.T) {
	for name, event := range map[string]func(s *listScene, older []byte){
		"an older list":        func(s *listScene, older []byte) { s.offer(older) },
		"an unreadable answer": func(s *listScene, _ []byte) { s.offer([]byte("<html>")) },
		"a restart":            func(s *listScene, _ []byte) { s.restart() },
		"an outage":            func(s *listScene, _ []byte) { s.source.OfferLists(listURL, nil, errors.New("503")) },
	} {
		t.Run(name, func(t *testing.T) {
			withEachSource(t, func(s *listScene) {
				older := s.issuing.list(time.Hour)
				for range 20 {
					s.offer(s.issuing.list(time.Hour))
				}
				s.offer(s.issuing.list(time.Hour, s.bad.Leaf))

				event(s, older)
				s.want("after "+name, "", identity.ReasonRevoked)
			})
		})
	}
}

func TestFailingSourceKeepsTheListsOfManyUnknownIssuers(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		var text []byte
		for i := range 20 {
			text = append(text, authorityOf(s.T, fmt.Sprint("other ", i), s.root, nil, nil).list(time.Hour)...)
		}
		s.offer(text)

		s.restart()
		s.offer([]byte("<html>"))
		if count := len(s.files("other-*")); count != 20 {
			s.Errorf("%d lists are kept, want all 20", count)
		}
	})
}

func TestForgedListsThatClaimToBeNewerPushNoEarlyListOut(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		s.offer(s.issuing.list(time.Hour, s.bad.Leaf))

		forger := authorityOf(s.T, "issuing", nil, nil, nil)
		forger.cert.SubjectKeyId = s.issuing.cert.SubjectKeyId

		// The damage makes each answer a failure, which must not lift the limit.
		damage := pemOf("X509 CRL", []byte("nothing"))
		for range 20 {
			s.offer(append(forger.list(time.Hour), damage...))
		}
		if count := len(s.files("*unverified*")); count != 17 {
			s.Errorf("%d lists are kept, want 16 and the one that is offered", count)
		}

		s.want("after forged lists", "", identity.ReasonRevoked)
	})
}

func TestHostileServerCannotFloodTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		o := filesBelow(t, authorityOf(t, "root", nil, nil, nil), nil)
		o.CRLURLs = []string{listURL}
		o.Logger = slog.New(slog.NewTextHandler(&log, nil))
		source := opened(t, o)

		for round := range 40 {
			var text []byte
			for i := range 20 {
				text = append(text, authorityOf(t, fmt.Sprint(round, " ", i), nil, nil, nil).list(-time.Minute)...)
			}
			source.OfferLists(listURL, text, nil)
		}
		source.OfferLists(listURL, nil, errors.New("the last failure"))

		if lines := strings.Count(log.String(), "\n"); lines > 31 {
			t.Errorf("the log has %d lines, want at most 30 and one about the limit", lines)
		}

		time.Sleep(time.Hour)
		source.Reload()
		if !strings.Contains(log.String(), "the last failure") {
			t.Error("a problem that outlasts the limit was never logged")
		}
	})
}

func TestListThatCanNeverCountIsReported(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		s.offer([]byte("<html>"))
		s.wantProblem("revocations cannot arrive")

		s.offer(authorityOf(s.T, strings.Repeat("x", 5000), nil, nil, nil).list(time.Hour))
		s.wantProblem("too long")

		// This list has the name and the key ID of the issuer, but another key has signed it.
		forger := authorityOf(s.T, "issuing", nil, nil, nil)
		forger.cert.SubjectKeyId = s.issuing.cert.SubjectKeyId
		s.offer(forger.list(time.Hour, s.good.Leaf))
		s.want("with a wrong signature", "", "")
		s.wantProblem("its signature does not match")
	})
}

func TestOnlyListOfAnUnrelatedCAIsReported(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		unrelated := authorityOf(s.T, "unrelated", nil, nil, nil).list(time.Hour)
		s.offer(unrelated)
		s.want("with an unrelated list", "", "")
		s.wantProblem("CN=unrelated")

		// Beside a list that counts, it could be that of a new intermediate whose first client is still to come.
		s.offer(append(unrelated, s.root.list(time.Hour)...))
		s.wantProblem("")
	})
}

func TestListCountsIfItsCAEncodesItsNameDifferently(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		// The tag of a PrintableString becomes that of a UTF8String.
		cert := *s.issuing.cert
		cert.RawSubject = bytes.Replace(cert.RawSubject, []byte("\x13\x07issuing"), []byte("\x0c\x07issuing"), 1)
		if bytes.Equal(cert.RawSubject, s.issuing.cert.RawSubject) {
			s.Fatal("the name has not changed")
		}

		s.offer((&authority{s.T, &cert, s.issuing.key}).list(time.Hour, s.bad.Leaf))
		s.want("with the other encoding", "", identity.ReasonRevoked)
		s.wantProblem("")
	})
}

func TestListOfANewKeyIsReportedWhileOldCertificatesAreUsed(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		ofNewKey := authorityOf(s.T, "issuing", s.root, nil, nil).list(time.Hour, s.bad.Leaf)
		s.offer(slices.Concat(s.root.list(time.Hour), ofNewKey))
		s.want("with the list of the new key", "", "")
		s.wantProblem("come from another key")

		s.offer(slices.Concat(s.root.list(time.Hour), ofNewKey, s.issuing.list(time.Hour)))
		s.wantProblem("")
	})
}

func TestURLIsReportedUntilItsFirstFetch(t *testing.T) {
	root := authorityOf(t, "root", nil, nil, nil)
	s := &listScene{T: t, options: filesBelow(t, root, nil)}
	s.options.CRLURLs = []string{listURL}
	s.options.CRLDir = t.TempDir()

	s.restart()
	s.wantProblem(listURL + " has not been fetched yet")

	s.offer(root.list(time.Hour))
	s.wantProblem("")

	s.restart()
	s.wantProblem("")
}

// A node waits at its start for the URLs that count as unfetched. So only a list that can count may end that wait, and
// only for as long as the node has it.
func TestURLCountsAsFetchedWhileItsListIsKept(t *testing.T) {
	const mirror = "http://mirror.example/crl"
	root := authorityOf(t, "root", nil, nil, nil)
	s := &listScene{T: t, options: filesBelow(t, root, nil)}
	s.options.CRLURLs = []string{listURL, mirror}
	s.options.CRLDir = filepath.Join(t.TempDir(), "crl")

	wantUnfetched := func(when string, want ...string) {
		t.Helper()
		if got := s.source.UnfetchedListURLs(); !slices.Equal(got, want) {
			t.Errorf("%s, the unfetched URLs are %q, want %q", when, got, want)
		}
	}

	forger := authorityOf(t, "root", nil, nil, nil)
	forger.cert.SubjectKeyId = root.cert.SubjectKeyId
	s.restart()
	s.offer(forger.list(time.Hour))
	wantUnfetched("after a list with a wrong signature", listURL, mirror)

	s.source.OfferLists(mirror, root.list(time.Hour), nil)
	s.restart()
	s.offer(root.list(time.Hour))
	s.restart()
	wantUnfetched("after the mirror's list was replaced")

	backup := filepath.Join(t.TempDir(), "crl")
	if err := os.CopyFS(backup, os.DirFS(s.options.CRLDir)); err != nil {
		t.Fatal(err)
	}
	for _, file := range s.files("*.pem") {
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
	}
	s.restart()
	wantUnfetched("after the lists were removed", listURL, mirror)

	if err := os.CopyFS(s.options.CRLDir, os.DirFS(backup)); err != nil {
		t.Fatal(err)
	}
	s.source.Reload()
	wantUnfetched("after the lists were copied to the running node")
}

func TestDistributionPointWithoutListIsReported(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		const point = "http://ca.example/second"
		named := identitytest.Odd{Change: func(c *x509.Certificate) { c.CRLDistributionPoints = []string{point} }}
		s.good = s.issuing.leaf(named, s.issuing)

		s.want("without a list", "", "")
		s.wantProblem("distribution point " + point)

		s.offer(s.issuing.listAt("http://ca.example/first", time.Hour))
		s.wantProblem("distribution point " + point)

		s.offer(s.issuing.listAt(point, time.Hour))
		s.wantProblem("")

		// The CA has a new intermediate, and the source has only that one's list.
		s.offer(authorityOf(s.T, "next", s.root, nil, nil).listAt(point, time.Hour))
		s.wantProblem("no source offers their list")
	})
}

func TestChainIsCompletedFromTheNodesIntermediates(t *testing.T) {
	root := authorityOf(t, "root", nil, nil, nil)
	middle := authorityOf(t, "middle", root, nil, nil)
	issuing := authorityOf(t, "issuing", middle, nil, nil)

	o := filesBelow(t, issuing, root.list(time.Hour))
	own, err := os.ReadFile(o.CertFile)
	if err != nil {
		t.Fatal(err)
	}
	rewrite(t, o.CertFile, append(own, pemOf("CERTIFICATE", issuing.cert.Raw, middle.cert.Raw)...))
	rewrite(t, o.CAFile, pemOf("CERTIFICATE", root.cert.Raw))

	for _, cert := range []tls.Certificate{issuing.leaf(identitytest.Odd{}), issuing.leaf(identitytest.Odd{}, issuing)} {
		what := fmt.Sprint("a chain of ", len(cert.Certificate))
		source := opened(t, o)

		for _, port := range []identity.Port{identity.ClientPort, identity.WebPort} {
			_, err := presentAt(t, source, port, &cert)
			refusedFor(t, what, err, "")
		}

		// If the intermediates were roots, revoking what is above them would change nothing.
		for _, above := range []*authority{issuing, middle, root} {
			source.SetRevocations(revokedKeys(above.cert))
			_, err := presentTo(source, &cert)
			refusedFor(t, what+" below the revoked "+above.cert.Subject.CommonName, err, identity.ReasonRevoked)
		}
	}

	impostor := authorityOf(t, "issuing", nil, nil, nil).leaf(identitytest.Odd{})
	if _, err := presentTo(opened(t, o), &impostor); err == nil {
		t.Error("a leaf of another CA with the same name was accepted")
	}

	node := issuing.leaf(identitytest.Odd{URIs: []string{"spiffe://test.example/broker/n2"}, Usages: bothUsages})
	if _, err := presentAt(t, opened(t, o), identity.PeerPort, &node); err == nil {
		t.Error("a node without its intermediates was accepted")
	}
}

func TestChainIsCompletedFromTheSignersOfKeptLists(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		s.offer(s.issuing.list(time.Hour, s.bad.Leaf))
		s.want("with whole chains", "", identity.ReasonRevoked)

		s.good.Certificate = s.good.Certificate[:1]
		s.bad.Certificate = s.bad.Certificate[:1]
		s.want("with only the leaves", "", identity.ReasonRevoked)

		s.restart()
		s.want("after a restart", "", identity.ReasonRevoked)

		node := s.issuing.leaf(identitytest.Odd{URIs: []string{"spiffe://test.example/broker/n2"}, Usages: bothUsages})
		if _, err := presentAt(s.T, s.source, identity.PeerPort, &node); err == nil {
			s.Error("a node without its intermediate was accepted")
		}

		s.offer(s.root.list(time.Hour, s.issuing.cert))
		s.want("after the root has revoked the signer", identity.ReasonRevoked, identity.ReasonRevoked)
	})
}

func TestSignerOfAKeptListIsNoRoot(t *testing.T) {
	withEachSource(t, func(s *listScene) {
		s.offer(append(s.root.list(time.Hour), s.issuing.list(time.Hour)...))
		s.want("at first", "", "")

		other := filesBelow(s.T, authorityOf(s.T, "other", nil, nil, nil), nil)
		other.CRLDir = s.options.CRLDir
		source := opened(s.T, other)

		for _, cert := range []tls.Certificate{s.good, s.issuing.leaf(identitytest.Odd{}), s.root.leaf(identitytest.Odd{})} {
			if _, err := presentTo(source, &cert); err == nil {
				s.Errorf("a client of %s was accepted, although its root is no longer trusted", cert.Leaf.Issuer)
			}
		}
	})
}

func TestSignerOfAKeptListFollowsItsNewCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := authorityOf(t, "root", nil, nil, nil)
		soon := func(c *x509.Certificate) { c.NotAfter = time.Now().Add(time.Minute) }
		first := authorityOf(t, "issuing", root, nil, soon)
		second := authorityOf(t, "issuing", root, first.key, nil)

		s := &listScene{T: t, options: filesBelow(t, root, first.list(time.Hour))}
		s.options.CRLDir = t.TempDir()
		s.restart()

		for _, signer := range []*authority{first, second} {
			s.good = signer.leaf(identitytest.Odd{}, signer)
			s.bad = s.good
			s.want("with whole chains", "", "")
		}

		time.Sleep(2 * time.Minute)
		s.restart()
		s.good = second.leaf(identitytest.Odd{})
		s.want("with only the leaf, after the first certificate has expired", "", "")
	})
}
