package s3

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/buckettest"
)

const large = 24 << 20 // exactly two parts

func TestContract(t *testing.T) {
	s := startStore(t)
	for kind, query := range map[string]string{"plain": "", "versioned": "&checksum=md5"} {
		t.Run(kind, func(t *testing.T) {
			buckettest.Contract(t, large, func(t *testing.T) bucket.Bucket {
				name := s.newBucket(t, kind)
				t.Cleanup(func() { s.wantNoUploads(t, name) })
				return open(t, urlOf(name, s.endpoint)+query)
			})
		})
	}
}

func (s *store) wantNoUploads(t *testing.T, name string) {
	if text := s.call(t, "GET", name+"?uploads", ""); strings.Contains(text, "<Upload>") {
		t.Errorf("parts were left behind: %s", text)
	}
}

func TestLockedObjectsStayVisible(t *testing.T) {
	s := startStore(t)
	b := open(t, urlOf(s.newBucket(t, "locked"), s.endpoint))
	for name, size := range map[string]int{"small": 10, "large": large + 1} {
		buckettest.Put(t, b, name, buckettest.Random(size))
		if err := b.Put(t.Context(), name, bytes.NewReader(make([]byte, size))); !errors.Is(err, bucket.ErrExists) {
			t.Errorf("%s again: got %v, want ErrExists", name, err)
		}
		if err := b.Delete(t.Context(), name); !errors.Is(err, bucket.ErrLocked) {
			t.Errorf("%s: got %v, want ErrLocked", name, err)
		}
		buckettest.Want(t, b, name, buckettest.Random(size))
	}
}

func TestLocksAreExtended(t *testing.T) {
	s := startStore(t)
	for _, kind := range []string{"plain", "versioned", "locked"} {
		name := s.newBucket(t, kind)
		b := open(t, urlOf(name, s.endpoint))
		buckettest.Put(t, b, "old", nil)
		for _, spare := range []time.Duration{48 * time.Hour, time.Hour} { // the second call must not shorten it
			must(t, b.(bucket.Locker).ExtendLocks(t.Context(), []string{"missing", "old"}, spare))
		}

		if kind != "locked" {
			must(t, b.Delete(t.Context(), "old"))
			continue
		}

		var lock struct{ RetainUntilDate time.Time }
		must(t, xml.Unmarshal([]byte(s.call(t, "GET", name+"/some/prefix/old?retention", "")), &lock))
		if left := time.Until(lock.RetainUntilDate); left < 72*time.Hour || left > 120*time.Hour {
			t.Errorf("the object is locked for %v, want 3 to 5 days", left)
		}
	}
}

func TestDeleteFreesAllVersions(t *testing.T) {
	s := startStore(t)
	name := s.newBucket(t, "versioned")
	b := open(t, urlOf(name, s.endpoint))
	buckettest.Put(t, b, "x", []byte("first"))
	s.call(t, "PUT", name+"/some/prefix/x", "second")
	must(t, b.Delete(t.Context(), "x"))
	if text := s.call(t, "GET", name+"?versions", ""); strings.Contains(text, "<Key>") {
		t.Errorf("versions remain: %s", text)
	}
}

func TestListsPageLazilyWithinTheirPrefix(t *testing.T) {
	s := startStore(t)
	p, name := s.startProxy(t), s.newBucket(t, "versioned")
	b := open(t, urlOf(name, p.endpoint))
	s.call(t, "PUT", name+"/some/prefix2/foreign", "x")
	var want []string
	for i := range 1005 {
		want = append(want, fmt.Sprintf("log/%04d", i))
		buckettest.Put(t, b, want[i], nil)
	}

	var requests atomic.Int32
	p.set(func(*http.Request) fault { requests.Add(1); return none })
	for range b.List(t.Context(), "", "") {
		break
	}

	if got := buckettest.Names(t, b, "", want[1]); !slices.Equal(got, want[2:]) || requests.Load() != 3 {
		t.Errorf("got %d names with %d requests, want 1003 with 3", len(got), requests.Load())
	}
}

func TestWrongCredentialsAreNotQuoted(t *testing.T) {
	s := startStore(t)
	t.Setenv("AWS_SECRET_ACCESS_KEY", "WRONG")
	_, err := open(t, urlOf(s.newBucket(t, "plain"), s.endpoint)).Get(t.Context(), "x", 0, -1)
	if text := fmt.Sprint(err); !strings.Contains(text, "SignatureDoesNotMatch") || strings.Contains(text, "WRONG") {
		t.Errorf("got %v", err)
	}
}

func TestDamagedUploadsAreRefused(t *testing.T) {
	s := startStore(t)
	p, name := s.startProxy(t), s.newBucket(t, "plain")
	p.set(func(r *http.Request) fault { return map[string]fault{"PUT": damaged}[r.Method] })

	queries := []string{"&checksum=md5"}
	if *seaweedFlag == "" { // SeaweedFS accepts a CRC32C without checking it.
		queries = append(queries, "")
	}

	for _, query := range queries {
		for _, size := range []int{10, large} {
			err := open(t, urlOf(name, p.endpoint)+query).Put(t.Context(), "x", bytes.NewReader(make([]byte, size)))
			if !strings.Contains(fmt.Sprint(err), "BadDigest") {
				t.Errorf("%d bytes with %q: got %v, want BadDigest", size, query, err)
			}
		}
	}
	s.wantNoUploads(t, name)
}

// TestEachRequestMayFailOnce lets each fault hit each request of an object's life.
func TestEachRequestMayFailOnce(t *testing.T) {
	s := startStore(t)
	p := s.startProxy(t)
	b := open(t, urlOf(s.newBucket(t, "versioned"), p.endpoint)+"&timeout=4s")
	for _, data := range [][]byte{buckettest.Random(100), buckettest.Random(large/2 + 1)} {
		for f := requestLost; f <= busy; f++ {
			for victim, requests := int32(1), new(atomic.Int32); victim == 1 || requests.Load() >= victim; victim++ {
				requests.Store(0)
				p.set(func(*http.Request) fault { return map[int32]fault{victim: f}[requests.Add(1)] })
				name := fmt.Sprint(len(data), "-", f, "-", victim)
				if err := b.Put(t.Context(), name, bytes.NewReader(data)); err != nil && !errors.Is(err, bucket.ErrExists) {
					t.Errorf("fault %d at request %d: %v", f, victim, err)
				}

				buckettest.Want(t, b, name, data)
				must(t, b.Delete(t.Context(), name))
				if left := buckettest.Names(t, b, "", ""); left != nil {
					t.Fatalf("fault %d at request %d left %q", f, victim, left)
				}
			}
		}
	}
}
