package audit_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/audit"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/internal/format"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const day = 24 * time.Hour

// folder is the log of changes of node n1.
type folder struct {
	t      *testing.T
	dir    string
	pki    *identitytest.PKI // the one that Verify trusts
	files  identitytest.Files
	source *identity.Source
}

func newFolder(t *testing.T) *folder {
	f := &folder{t: t, dir: t.TempDir(), pki: identitytest.New(t)}
	f.files = f.pki.Save("n1", f.pki.Broker("n1"))
	f.files.CA = filepath.Join(t.TempDir(), "roots.crt") // rekey changes it
	f.must(os.WriteFile(f.files.CA, f.pki.Authority.RootsPEM(), 0o600))
	var err error
	f.source, err = identity.Open(identity.Options{TrustDomain: identitytest.TrustDomain, CertFile: f.files.Cert,
		KeyFile: f.files.Key, CAFile: f.files.CA})
	f.must(err)
	return f
}

func (f *folder) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// run starts the log, calls during, and stops it.
func (f *folder) run(source *identity.Source, during func(change func())) {
	l := audit.New(audit.Options{Node: "n1", ChangesAge: 3 * day})
	port := "client"
	who := "identity"
	if source == nil {
		port, who = audit.PortOffline, "user"
	}
	defer tick.Start(f.t.Context(), func(ctx context.Context) {
		if err := l.RunChanges(ctx, f.dir, source); err != nil {
			f.t.Error(err)
		}
	})()

	synctest.Wait()
	during(func() {
		l.Logger().Info(audit.Change, "port", port, who, "admin", "outcome", "ok")
		l.Logger().Info(audit.Change, "identity", "noise", "outcome", "not_found")
		synctest.Wait()
	})
}

func once(change func()) { change() }

// rekey gives the running node a certificate of pki, and the roots of all of roots.
func (f *folder) rekey(pki *identitytest.PKI, roots ...*identitytest.PKI) {
	issued, bundle := pki.Broker("n1"), []byte{}
	for _, r := range roots {
		bundle = append(bundle, r.Authority.RootsPEM()...)
	}
	f.must(os.WriteFile(f.files.Cert, issued.CertPEM, 0o600))
	f.must(os.WriteFile(f.files.Key, issued.KeyPEM, 0o600))
	f.must(os.WriteFile(f.files.CA, bundle, 0o600))
	f.must(f.source.Reload())
	time.Sleep(2 * time.Second)
}

func (f *folder) days() []string {
	names, _ := filepath.Glob(filepath.Join(f.dir, "changes-*"))
	return names
}

func (f *folder) head() string { return filepath.Join(f.dir, "head.json") }

// edit changes the lines of the newest file.
func (f *folder) edit(change func(lines []string) []string) {
	name := f.days()[len(f.days())-1]
	text, err := os.ReadFile(name)
	f.must(err)
	f.must(os.WriteFile(name, []byte(strings.Join(change(slices.Collect(strings.Lines(string(text)))), "")), 0o600))
}

func (f *folder) dropLast() { f.edit(func(l []string) []string { return l[:len(l)-1] }) }

// want verifies the log. problem is a part of the first problem; "" = none.
func (f *folder) want(problem string, known ...string) audit.Report {
	f.t.Helper()
	r, err := audit.Verify(f.dir, "", f.pki.Source("verifier").SignerTrust(), known)
	f.must(err)
	if problem == "" && len(r.Problems) > 0 ||
		problem != "" && (len(r.Problems) == 0 || !strings.Contains(r.Problems[0], problem)) {
		f.t.Errorf("got the problems %q, want %q", r.Problems, problem)
	}
	return r
}

// TestVerifyFindsTampering tampers with a log of two days. The node's next start must not hide that.
func TestVerifyFindsTampering(t *testing.T) {
	suite.Need(t, suite.Check)
	lines := func(change func([]string) []string) func(*folder) { return func(f *folder) { f.edit(change) } }
	for name, c := range map[string]struct {
		tamper        func(*folder)
		before, after string // the next start
	}{
		"nothing":   {func(*folder) {}, "", ""},
		"torn line": {lines(func(l []string) []string { return append(l, l[1][:40]) }), "", ""},
		"changed": {lines(func(l []string) []string {
			l[1] = strings.Replace(l[1], "admin", "other", 1)
			return l
		}), ":2: the line was changed", ":2: the line was changed"},
		"field after the signature": {lines(func(l []string) []string {
			l[2] = strings.Replace(l[2], "\"}\n", `","identity":"other"}`+"\n", 1)
			return l
		}), ":3: the line was changed", ":3: the line was changed"},
		"removed":   {lines(func(l []string) []string { return slices.Delete(l, 1, 2) }), "follows", "follows"},
		"reordered": {lines(func(l []string) []string { return []string{l[0], l[2], l[1]} }), "follows", "follows"},
		"repeated":  {lines(func(l []string) []string { return append(l, l[2]) }), "follows", "follows"},
		"last line": {(*folder).dropLast, "went up to seq 5", "seq 6 follows seq 4"},
		"first day": {func(f *folder) { os.Remove(f.days()[0]) }, "had not expired", "had not expired"},
		"last day":  {func(f *folder) { os.Remove(f.days()[1]) }, "went up to seq 5", "seq 6 follows seq 2"},
		"last line and head": {func(f *folder) {
			f.dropLast()
			os.Remove(f.head())
		}, "cannot be checked", "no valid head"},
		"a line as the head": {func(f *folder) {
			f.edit(func(l []string) []string {
				f.must(os.WriteFile(f.head(), []byte(l[0]), 0o600))
				return l[:1]
			})
		}, "cannot be checked", "no valid head"},
		"offline line in place of the last": {func(f *folder) {
			f.dropLast()
			f.must(os.Rename(f.head(), f.head()+".kept"))
			f.run(nil, once)
			f.must(os.Rename(f.head()+".kept", f.head()))
		}, "went up to seq 5", "went up to seq 5"},
		"old offline line in place of all": {func(f *folder) {
			os.Remove(f.days()[0])
			f.edit(func([]string) []string {
				return []string{`{"time":"0000-01-01T00:00:00Z","port":"offline","chain":{"seq":9}}` + "\n"}
			})
		}, "went up to seq 5", "had not expired"},
		"signed lines disguised as offline": {func(f *folder) {
			os.Remove(f.days()[0])
			os.Remove(f.head())
			f.edit(func(l []string) []string {
				return []string{strings.TrimSuffix(l[1], "}\n") + `,"Port":"offline","Sig":null,"Chain":{"seq":1}}` + "\n"}
			})
		}, "signature is wrong", "signature is wrong"},
		"continued under another CA": {func(f *folder) { f.run(identitytest.New(f.t).Source("n1"), once) },
			"cannot be checked", "not trusted"},
		"continued by another node": {func(f *folder) { f.run(f.pki.Source("n2"), once) },
			`not of node "n1"`, `not of node "n1"`},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFolder(t)
				time.Sleep(day - time.Minute)
				f.rekey(f.pki, f.pki)
				f.run(f.source, func(change func()) {
					change()
					time.Sleep(time.Minute)
					change()
					change()
					change()
				})

				c.tamper(f)
				f.want(c.before)
				f.run(f.source, once)
				f.want(c.after)
			})
		})
	}
}

// TestChainOutlivesCertificates renews the certificate and replaces the root. The new root alone verifies all lines.
func TestChainOutlivesCertificates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFolder(t)
		old, next := f.pki, identitytest.New(t)
		f.run(f.source, func(change func()) {
			change()
			f.rekey(old, old)
			change()
		})

		f.run(nil, once)
		if r := f.want(""); r.Unsigned != 1 {
			t.Errorf("got %d unsigned lines, want 1", r.Unsigned)
		}

		f.run(f.source, func(func()) {
			f.rekey(old, old, next)
			f.rekey(next, old, next)
			f.rekey(next, next)
		})

		f.pki = next
		f.want("")
		f.run(f.source, once)
		if r := f.want(""); r.Lines != 11 || r.Unsigned != 0 {
			t.Errorf("got %+v, want 11 signed lines", r)
		}

		f.pki = old
		f.want("cannot be checked")
	})
}

// TestOnlyTimeShortensTheLog: old files go, without an alarm. A hash that was kept elsewhere finds an older copy.
func TestOnlyTimeShortensTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFolder(t)
		for range 7 {
			time.Sleep(day)
			f.rekey(f.pki, f.pki)
			f.run(f.source, once)
			f.want("")
		}

		if days := f.days(); len(days) != 5 {
			t.Errorf("got %v, want today, 3 days, and the one before", days)
		}

		before := t.TempDir()
		f.must(os.CopyFS(before, os.DirFS(f.dir)))
		f.run(f.source, once)
		head := f.want("").Head
		text, _ := os.ReadFile(f.days()[4])
		last := text[bytes.LastIndexByte(text[:len(text)-1], '\n')+1 : len(text)-1]
		if fmt.Sprintf("%x", sha256.Sum256(last)) != head || bytes.Contains(text, []byte("noise")) {
			t.Errorf("the head is %s, and the file:\n%s", head, text)
		}

		f.want("", head)
		f.dir = before
		f.want("no line has the hash", head)
		os.Remove(f.days()[0])
		f.want("had not expired")
	})
}

// TestChangesWaitForTheDisk: a change is not lost while its file cannot be written.
func TestChangesWaitForTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFolder(t)
		f.run(f.source, func(change func()) {
			f.must(os.Rename(f.dir, f.dir+".away"))
			change()
			change()
			time.Sleep(time.Minute)
			f.must(os.Rename(f.dir+".away", f.dir))
		})

		if r := f.want(""); r.Lines != 3 {
			t.Errorf("got %d lines, want the start and two changes", r.Lines)
		}
	})
}

func TestANewerLogIsNotDamaged(t *testing.T) {
	dir, source := t.TempDir(), identitytest.New(t).Source("n1")
	head := fmt.Appendf(nil, `{"event":"head","chain":{"version":2,"signer":"%s"}`,
		base64.StdEncoding.EncodeToString(source.Signer().Bytes()))
	signature, err := source.Signer().Sign(head)
	head = fmt.Appendf(head, ",\"sig\":\"%s\"}\n", base64.StdEncoding.EncodeToString(signature))
	if err = errors.Join(err, os.WriteFile(filepath.Join(dir, "head.json"), head, 0o600)); err != nil {
		t.Fatal(err)
	}
	if report, err := audit.Verify(dir, "n1", source.SignerTrust(), nil); !errors.Is(err, format.ErrNewer) {
		t.Errorf("got %+v, %v", report, err)
	}
}
