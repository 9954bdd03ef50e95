package renew_test

import (
	"errors"
	"os"
	"sync"
	"testing"

	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/identity/renew"
)

func newFiles(t *testing.T) (*identitytest.PKI, renew.Files) {
	pki := identitytest.New(t)
	f := pki.ClientFiles("orders")
	return pki, renew.Files{Cert: f.Cert, Key: f.Key}
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func serial(t *testing.T, f renew.Files) string {
	t.Helper()
	pair, err := identity.LoadPair(f.Cert, f.Key)
	must(t, err)
	return pair.Leaf.SerialNumber.String()
}

// TestInterruptedReplacement stops after each step. The files stay usable, also when the next attempt fails.
func TestInterruptedReplacement(t *testing.T) {
	for _, certReplaced := range []bool{false, true} {
		pki, f := newFiles(t)
		want, next := serial(t, f), pki.Client("orders")
		must(t, os.WriteFile(f.Key+".new", next.KeyPEM, 0o600))
		if certReplaced {
			must(t, os.WriteFile(f.Cert, next.CertPEM, 0o644))
			want = next.Leaf.SerialNumber.String()
		}

		before := serial(t, f)
		err := f.Renew(func([]byte) ([]byte, error) { return pki.Client("another-key").CertPEM, nil })
		if err == nil || before != want || serial(t, f) != want {
			t.Errorf("certificate replaced: %v; error %v, serial %s, want %s", certReplaced, err, before, want)
		}
	}
}

func TestReaderFindsAPairDuringReplacement(t *testing.T) {
	pki, f := newFiles(t)
	for range 10 {
		next := pki.Client("orders")
		var writer sync.WaitGroup
		writer.Go(func() {
			if err := f.Write(next.CertPEM, next.KeyPEM); err != nil {
				t.Error(err)
			}
		})

		for serial(t, f) != next.Leaf.SerialNumber.String() && !t.Failed() {
		}
		writer.Wait()
	}
}

func TestOneReplacementAtATime(t *testing.T) {
	pki, f := newFiles(t)
	next := pki.Client("orders")
	err := f.Renew(func([]byte) ([]byte, error) { return nil, f.Write(next.CertPEM, next.KeyPEM) })
	if !errors.Is(err, renew.ErrBusy) {
		t.Errorf("a second replacement: %v", err)
	}
}

func TestModeAndLinksAreKept(t *testing.T) {
	pki, f := newFiles(t)
	links, next := renew.Files{Cert: f.Cert + "-link", Key: f.Key + "-link"}, pki.Client("orders")
	must(t, os.Symlink(f.Cert, links.Cert), os.Symlink(f.Key, links.Key), os.Chmod(f.Key, 0o440),
		links.Write(next.CertPEM, next.KeyPEM))
	info, err := os.Stat(f.Key)
	must(t, err)
	if info.Mode().Perm() != 0o440 || serial(t, f) != next.Leaf.SerialNumber.String() {
		t.Errorf("mode %v, serial %s", info.Mode(), serial(t, f))
	}
}

func TestInterruptedEnrolment(t *testing.T) {
	_, f := newFiles(t)
	must(t, os.Rename(f.Key, f.Key+".new"))
	serial(t, f)
}
