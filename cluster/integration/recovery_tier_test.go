package integration

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster"
	"github.com/waxwing-mq/waxwing/cluster/archive"
	"github.com/waxwing-mq/waxwing/cluster/recovery"
	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// tieredSite is a node with an archive, in a synctest bubble.
type tieredSite struct {
	t      *testing.T
	node   *brokertest.Node
	client *client.Client
	dir    string // of the bucket
	reader archive.Reader
}

// newTieredSite has two tiered topics without records.
func newTieredSite(t *testing.T) *tieredSite {
	s, keyFile := &tieredSite{t: t, dir: t.TempDir()}, filepath.Join(t.TempDir(), "key")
	key, public, err := archive.GenerateKey()
	check(t, errors.Join(err, os.WriteFile(keyFile, key, 0o600)))
	b := must(bucket.Open("file://" + s.dir))
	s.node = brokertest.Start(t, brokertest.Options{Memory: true, AllPorts: true, Change: func(o *node.Options) {
		o.Replica.RetainEvery = time.Second
		o.Replica.Archive = &cluster.ArchiveOptions{Bucket: b, Keep: time.Hour,
			Recipients: must(archive.ParseRecipients([]string{public}))}
	}})

	s.reader = archive.Reader{Bucket: b, Keys: must(archive.ReadKeys(keyFile)), Trust: s.node.Identity.SignerTrust()}
	s.client = s.node.Cluster.Native("orders")
	for _, name := range []string{"orders", "payments"} {
		must(s.client.Topics().Create(t.Context(), name, client.TopicSpec{Tiered: true, LocalAge: time.Second}))
	}
	return s
}

// publish adds records, each of which fills a block.
func (s *tieredSite) publish(name string, count int) {
	for range count {
		body := make([]byte, 200<<10)
		rand.Read(body)
		must(s.client.Publish(s.t.Context(), name, client.Record{Body: body}))
	}
}

// offload publishes records, and returns the new data object that has them.
func (s *tieredSite) offload(name string, count int) string {
	before := s.objects()
	s.publish(name, count)
	time.Sleep(10 * time.Second)
	synctest.Wait()
	for _, file := range s.objects() {
		if !slices.Contains(before, file) && must(os.Stat(file)).Size() > int64(count)*200<<10 {
			return file
		}
	}
	s.t.Fatalf("the records of %s are not in one object: %+v", name, s.node.Replica.TierStatus())
	return ""
}

func (s *tieredSite) objects() []string { return must(filepath.Glob(s.dir + "/tier/*/0*/*")) }

func (s *tieredSite) newest(tier recovery.TierCheck) recovery.ArchiveOptions {
	c := must(s.reader.Catalogs(s.t.Context(), ""))[0]
	return recovery.ArchiveOptions{Catalog: c, Index: must(c.Latest()), Tier: tier}
}

// wantDamage verifies the newest entry.
func (s *tieredSite) wantDamage(tier recovery.TierCheck, want ...string) {
	s.t.Helper()
	r, err := recovery.VerifyArchive(s.t.Context(), s.newest(tier))
	if r == nil || r.Tier == nil || errors.Is(err, recovery.ErrTierDamaged) != (len(want) > 0) {
		s.t.Fatalf("%s: %+v, %v; want %q", tier, r, err, want)
	}

	var got []string
	if r.Tier.MarkerError != "" {
		got = append(got, "marker")
	}

	for _, d := range r.Tier.Damaged {
		got = append(got, fmt.Sprintf("%s/%d %d-%d %s", d.Topic, d.Partition, d.First, d.Last, d.Problem))
	}

	if !slices.Equal(got, want) {
		s.t.Errorf("%s: got %q, want %q", tier, got, want)
	}
}

// watchedBucket counts what is read of the tier. A download of it breaks off after limit bytes.
type watchedBucket struct {
	bucket.Bucket
	limit         int64
	bytes, listed atomic.Int64
}

var errBroken = errors.New("the connection broke")

func (w *watchedBucket) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	body, err := w.Bucket.Get(ctx, name, offset, length)
	if err != nil || !strings.HasPrefix(name, "tier/") {
		return body, err
	}
	defer body.Close()
	b, err := io.ReadAll(body)
	w.bytes.Add(int64(len(b)))
	if int64(len(b)) > w.limit {
		return io.NopCloser(io.MultiReader(bytes.NewReader(b[:w.limit]), iotest.ErrReader(errBroken))), err
	}
	return io.NopCloser(bytes.NewReader(b)), err
}

func (w *watchedBucket) List(ctx context.Context, prefix, after string) iter.Seq2[bucket.Object, error] {
	return func(yield func(bucket.Object, error) bool) {
		w.Bucket.List(ctx, prefix, after)(func(o bucket.Object, err error) bool {
			if strings.HasPrefix(o.Name, "tier/") {
				w.listed.Add(1)
			}
			return yield(o, err)
		})
	}
}

func TestVerifyNamesAllDamageInTheTier(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := newTieredSite(t)
		first := s.offload("orders", 8)
		second := s.offload("orders", 2)
		third := s.offload("orders", 2)
		payments := s.offload("payments", 2)
		s.node.Cluster.Stop("n1")
		watched := &watchedBucket{Bucket: s.reader.Bucket, limit: 300 << 10}
		s.reader.Bucket = watched
		o := s.newest("")
		if n := watched.listed.Load(); n > 1 {
			t.Errorf("the search for archives has listed %d objects of the tier", n)
		}

		s.wantDamage(recovery.TierSizes)
		if n := watched.bytes.Load(); n > 10<<10 {
			t.Errorf("the check of sizes has read %d bytes", n)
		}
		var done uint64
		o.Progress = func(step recovery.ArchiveStep, n, _ uint64) {
			if step == recovery.ArchiveTier {
				done = n
			}
		}
		if r := must(recovery.VerifyArchive(t.Context(), o)).Tier; r.Checked != recovery.TierContents || r.Records != 14 ||
			done != r.Bytes || done < 14*200<<10 {
			t.Errorf("%+v %+v, with progress up to %d", r, r.Tiered, done)
		}
		watched.limit = 100 << 10 // less than a block
		if r, err := recovery.VerifyArchive(t.Context(), o); r != nil || !errors.Is(err, errBroken) {
			t.Errorf("a bucket that fails gives %+v, %v", r, err)
		}
		s.reader.Bucket = watched.Bucket

		content := must(os.ReadFile(first))
		for _, block := range []int{1, 2, 6} {
			content[(2*block+1)*len(content)/16]++
		}
		check(t, os.WriteFile(first, content, 0o600))
		s.wantDamage(recovery.TierSizes)
		s.wantDamage(recovery.TierContents, "orders/0 1-2 is damaged", "orders/0 6-6 is damaged")

		check(t, errors.Join(os.Remove(second), os.Truncate(third, 1000), os.RemoveAll(s.dir+"/tier/marker")))
		check(t, os.Truncate(payments, 0))
		rest := []string{"orders/0 8-9 is missing", "orders/0 10-11 is too short", "payments/0 0-1 is too short"}
		s.wantDamage(recovery.TierSizes, append([]string{"marker"}, rest...)...)
		s.wantDamage("", append([]string{"marker", "orders/0 1-2 is damaged", "orders/0 6-6 is damaged"}, rest...)...)

		to := recovery.RestoreOptions{Dir: filepath.Join(t.TempDir(), "data"), NodeID: "n1"}
		r := must(recovery.RestoreArchive(t.Context(), s.newest(""), to))
		if got := fmt.Sprint(r.Descendant.Tiered.Ranges); r.Tier.MarkerError == "" ||
			got != "[{orders 0 0 11} {payments 0 0 1}]" {
			t.Errorf("the restore leaves %s in the bucket, and says %+v", got, r.Tier)
		}
	})
}

func TestVerifyIgnoresObjectsOfDeletedRecords(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := newTieredSite(t)
		first, second := s.offload("orders", 2), s.offload("orders", 3)
		must(s.client.Topics().Alter(t.Context(), "orders", client.TopicSpec{MaxRecords: 2}, "max_records"))
		time.Sleep(10 * time.Second)
		s.node.Cluster.Stop("n1")
		content := must(os.ReadFile(second))
		content[100]++
		check(t, errors.Join(os.Remove(first), os.WriteFile(second, content, 0o600)))
		s.wantDamage(recovery.TierContents)
		check(t, os.Remove(second))
		s.wantDamage(recovery.TierContents, "orders/0 3-4 is missing")
	})
}

// TestSnapshotLacksTieredRecordsOnlyWithConsent: a request without consent is also that of an older client.
func TestSnapshotLacksTieredRecordsOnlyWithConsent(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) {
		s := newTieredSite(t)
		save := func(consent bool) (*recovery.SnapshotReport, error) {
			var file bytes.Buffer
			saved, err := admin.New(s.client).SaveSnapshot(t.Context(), &file, admin.SnapshotOptions{WithoutTier: consent})
			if err != nil {
				return nil, err
			}

			plain := must(must(archive.OpenSnapshot(&file, &s.reader.Trust)).Decrypt(s.reader.Keys))
			r := must(recovery.VerifySnapshot(t.Context(), plain))
			if r.Contents.Records+saved.TieredRecords != 3 {
				t.Errorf("the file has %d of 3 records, and the broker says %+v", r.Contents.Records, saved)
			}
			return r, nil
		}

		s.publish("orders", 3)
		r, err := save(false)
		for end := time.Now().Add(time.Minute); err == nil; r, err = save(false) { // beside the offload
			if r.Tiered != nil || time.Now().After(end) {
				t.Fatalf("without consent, the file lacks %+v", r.Tiered)
			}
			time.Sleep(250 * time.Millisecond)
		}

		if !errors.Is(err, client.ErrInvalid) || !strings.Contains(err.Error(), "only the bucket has (3)") {
			t.Fatal(err)
		}

		h := webtest.Dial(t, s.node, "orders")
		for range 3 { // more than may be open
			h.Do("POST", "/v1/snapshots", "").Want(400, "without_tier")
		}

		h.Do("POST", "/v1/snapshots?without_tier", "").Want(200)
		if got := fmt.Sprint(must(save(true)).Tiered.Ranges); got != "[{orders 0 0 2}]" {
			t.Errorf("the file lacks %s", got)
		}

		must(s.client.Topics().Purge(t.Context(), "orders"))
		must(admin.New(s.client).SaveSnapshot(t.Context(), io.Discard, admin.SnapshotOptions{}))
	})
}
