package integration

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestAcknowledgementsAndDeletionsFailOnceTheRaftLogIsFull(t *testing.T) {
	suite.Need(t, suite.Full)
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "mode=0700,size=256m"); err != nil {
		t.Skipf("a small file system cannot be mounted here: %v", err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(disk, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})

	synctest.Test(t, func(t *testing.T) {
		const jobs = 1000 // Their acknowledgements take more space than one of the policies below.
		ctx := t.Context()
		n := brokertest.Start(t, brokertest.Options{Memory: true, Dir: filepath.Join(disk, "data"),
			Change: func(o *node.Options) { o.Storage.GuardBytes = 0 }}) // the default, which fits the disk
		c := n.Cluster.Native("orders")
		publishMany(t, c, jobs)
		spec := client.GroupSpec{Topics: []string{"orders"}}
		check(t, errOf(c.Groups().Create(ctx, "billing", spec, client.Earliest())))
		unused := []string{"a", "b", "c", "d", "e", "f"}
		for _, name := range unused {
			check(t, errOf(c.Topics().Create(ctx, name, client.TopicSpec{})))
		}
		worker := openConsumer(t, c, 1)

		time.Sleep(2 * time.Second) // The Raft log preallocates its next file in the background.
		synctest.Wait()
		filler := filepath.Join(disk, "filler")
		if err := os.WriteFile(filler, make([]byte, 256<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("filling the disk: got %v, want ENOSPC", err)
		}
		time.Sleep(time.Second)
		check(t, next(t, worker).AckSync(ctx))

		// Acknowledgements are too small to fill the log quickly, so policies fill most of it.
		padded := []byte(brokertest.Policy + "#" + strings.Repeat("-", 16<<10))
		var err error
		for version := uint64(1); err == nil; version++ {
			document := fmt.Append(padded, version) // An unchanged policy might not be written.
			_, err = admin.New(c).Policy().Apply(ctx, admin.PolicyChange{Document: document, Expect: version})
		}
		if !errors.Is(err, client.ErrFull) {
			t.Fatalf("a large policy: got %v, want full", err)
		}

		for range jobs - 1 {
			err = next(t, worker).AckSync(ctx)
			if err != nil {
				break
			}
		}
		if !errors.Is(err, client.ErrFull) {
			t.Errorf("the last acknowledgement: got %v, want full", err)
		}

		// A deletion is smaller than an acknowledgement, so the first ones may still fit.
		for _, name := range unused {
			err = c.Topics().Delete(ctx, name)
		}
		if !errors.Is(err, client.ErrFull) {
			t.Errorf("the last deletion: got %v, want full", err)
		}

		check(t, os.Remove(filler))
		check(t, c.Topics().Delete(ctx, "f"))
	})
}
