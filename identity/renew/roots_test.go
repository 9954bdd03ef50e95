package renew_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/identity/identitytest"
	"github.com/waxwing-mq/waxwing/identity/renew"
	"github.com/waxwing-mq/waxwing/protocol"
)

// TestACheckKeepsRootsThatAreBeingCopied: cp and scp empty a file, and then fill it. A holder that replaced it in
// between would leave them writing to a deleted file, and would lose all roots but its own.
func TestACheckKeepsRootsThatAreBeingCopied(t *testing.T) {
	own, company := identitytest.New(t).RootsPEM(), identitytest.New(t).RootsPEM()
	want := append(company, own...)

	for _, copied := range []int{0, len(company) / 2, len(want) - 100} {
		holder := renew.Holder{CAFile: filepath.Join(t.TempDir(), "roots.crt"),
			Ask: func(*protocol.CertRequest) (*protocol.CertIssued, error) {
				return &protocol.CertIssued{Roots: own}, nil
			}}

		file, err := os.Create(holder.CAFile)
		must(t, err)
		_, err = file.Write(want[:copied])
		must(t, err)

		if _, err := holder.Check(); err == nil || !strings.Contains(err.Error(), holder.CAFile) {
			t.Errorf("after %d bytes: got %v, want an error that names the file", copied, err)
		}

		_, err = file.Write(want[copied:])
		must(t, err)
		must(t, file.Close())

		_, err = holder.Check()
		must(t, err)
		if got, _ := os.ReadFile(holder.CAFile); !bytes.Equal(got, want) {
			t.Errorf("after a check at %d bytes, the file has\n%s\nwant\n%s", copied, got, want)
		}
	}
}

// TestANewRootJoinsRootsThatAreBeingCopied: the holder has a root to add, and finds a file that looks complete.
func TestANewRootJoinsRootsThatAreBeingCopied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second, next := identitytest.New(t).RootsPEM(), identitytest.New(t).RootsPEM(), identitytest.New(t).RootsPEM()
		holder := renew.Holder{CAFile: filepath.Join(t.TempDir(), "roots.crt"),
			Ask: func(*protocol.CertRequest) (*protocol.CertIssued, error) {
				return &protocol.CertIssued{Roots: next}, nil
			}}

		file, err := os.Create(holder.CAFile)
		must(t, err)
		defer file.Close()
		_, err = file.Write(first)
		must(t, err)

		checked := make(chan error, 1)
		go func() {
			_, err := holder.Check()
			checked <- err
		}()

		synctest.Wait()
		_, err = file.Write(second)
		must(t, err)
		must(t, <-checked)

		if got, _ := os.ReadFile(holder.CAFile); !bytes.Equal(got, slices.Concat(first, second, next)) {
			t.Errorf("the file has\n%s\nwant both copied roots, and then the new one", got)
		}
	})
}
