package bucket_test

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/waxwing-mq/waxwing/storage/bucket"
	"github.com/waxwing-mq/waxwing/test/harness/buckettest"
	"github.com/waxwing-mq/waxwing/test/harness/s3test"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

const policyPage = "../../docs/operations/backup.md"

func TestTheDocumentedPolicyAllowsAllOurRequests(t *testing.T) {
	suite.Need(t, suite.Check)
	s := s3test.Start(t, policyPage, nil)
	b := open(t, s.URL)

	large := buckettest.Random(13 << 20)
	for name, content := range map[string][]byte{"small": []byte("text"), "multipart": large} {
		buckettest.Put(t, b, name, content)
		buckettest.Want(t, b, name, content)
		if err := b.Delete(t.Context(), name); !errors.Is(err, bucket.ErrLocked) {
			t.Errorf("delete %s: got %v, want ErrLocked", name, err)
		}
	}

	broken := errors.New("the source fails")
	if err := b.Put(t.Context(), "aborted", io.MultiReader(bytes.NewReader(large), iotest.ErrReader(broken))); err == nil {
		t.Error("an upload without its end succeeded")
	}

	names := buckettest.Names(t, b, "", "")
	must(t, b.(bucket.Locker).ExtendLocks(t.Context(), names, 24*time.Hour))
	if got := s.Extended(); len(got) != 2 {
		t.Errorf("the locks of %q were extended, want both objects", got)
	}

	s.EndLocks()
	for _, name := range names {
		must(t, b.Delete(t.Context(), name))
	}
	if denied := s.Denied(); denied != nil {
		t.Errorf("the policy refused %q", denied)
	}
}

func TestTheDocumentedPolicyProtectsLockedObjects(t *testing.T) {
	s := s3test.Start(t, policyPage, nil)
	buckettest.Put(t, open(t, s.URL), "x", nil)

	until := time.Now().Add(s3test.DefaultRetention + 49*time.Hour).UTC().Format(time.RFC3339)
	for _, c := range []struct{ method, path, body string }{
		{"PUT", "PREFIX/x", "a newer version"},
		{"POST", "PREFIX/x?uploadId=1", ""},
		{"DELETE", "PREFIX/x", ""},
		{"PUT", "PREFIX/x?retention", "<Retention><RetainUntilDate>" + until + "</RetainUntilDate></Retention>"},
		{"GET", "other/x", ""},
	} {
		request, err := http.NewRequest(c.method, s.Endpoint+"/logs/"+c.path, strings.NewReader(c.body))
		must(t, err)
		response, err := http.DefaultClient.Do(request)
		must(t, err)
		must(t, response.Body.Close())

		if response.StatusCode != http.StatusForbidden {
			t.Errorf("%s %s: got %s, want 403", c.method, c.path, response.Status)
		}
	}
}

func TestALockThatSomebodyElseExtendsMeanwhileIsNoError(t *testing.T) {
	var s *s3test.Server
	var overtaken atomic.Bool
	s = s3test.Start(t, policyPage, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method == http.MethodPut && r.URL.Query().Has("retention") && !overtaken.Swap(true) {
			if err := open(t, s.URL).(bucket.Locker).ExtendLocks(r.Context(), []string{"x"}, 13*time.Hour); err != nil {
				t.Error(err)
			}
		}
		next.ServeHTTP(w, r)
	})

	b := open(t, s.URL)
	buckettest.Put(t, b, "x", nil)
	must(t, b.(bucket.Locker).ExtendLocks(t.Context(), []string{"x"}, 12*time.Hour))
}

func TestOnlyTheAbsenceOfObjectLockSkipsTheExtension(t *testing.T) {
	absent := []string{"InvalidRequest", "ObjectLockConfigurationNotFoundError", "NotImplemented"}
	for code, status := range map[string]int{"InvalidRequest": 400, "ObjectLockConfigurationNotFoundError": 404,
		"NotImplemented": 501, "ExpiredToken": 400, "InvalidToken": 400, "AuthorizationHeaderMalformed": 400,
		"NoSuchBucket": 404} {
		b := serve(t, "", func(w http.ResponseWriter, _ *http.Request) { s3test.Refuse(w, status, code) })

		err := b.(bucket.Locker).ExtendLocks(t.Context(), []string{"x"}, time.Hour)
		if (err == nil) != slices.Contains(absent, code) {
			t.Errorf("%d %s: got %v", status, code, err)
		}
	}
}
