package s3

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/s3test"
)

const policyPage = "../../docs/operations/backup.md"

// startTiered starts a node, and waits until the bucket has tiered records and can restore them.
func startTiered(t *testing.T, url, keep string) *site {
	s := startSite(t, processtest.Build(t), 1, url, map[string]string{"archive.keep": keep})
	c := s.dial(0)
	defer c.Close(t.Context())

	s.createTopic(c, oldTopic, client.TopicSpec{Tiered: true, LocalAge: time.Second})
	s.fill(c, 0, 100)
	s.awaitTiered(c, oldTopic, 0)
	s.awaitArchived()
	return s
}

func TestTheTierExtendsLocksUnderTheDocumentedPolicy(t *testing.T) {
	store := s3test.Start(t, policyPage, nil)
	startTiered(t, store.URL, "1m")

	await(t, "the sweep", func() error {
		if denied := store.Denied(); denied != nil {
			t.Fatalf("the policy refused %q", denied)
		}

		keys := slices.DeleteFunc(store.Extended(), func(key string) bool { return !strings.Contains(key, "/tier/") })
		hasMarker := slices.ContainsFunc(keys, func(key string) bool { return strings.Contains(key, "/marker/") })
		return unless(hasMarker && len(keys) > 1, "only the locks of %q are extended", keys)
	})
}

func TestCommandsOutlastAnOverloadedStore(t *testing.T) {
	var fault atomic.Pointer[func(http.ResponseWriter, *http.Request, http.Handler)]
	store := s3test.Start(t, policyPage, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if f := fault.Load(); f != nil {
			(*f)(w, r, next)
			return
		}
		next.ServeHTTP(w, r)
	})

	s := startTiered(t, store.URL, "7d")
	s.destroy()
	want := s.archive("verify")

	// The first download of each object and each listing breaks off.
	var seen sync.Map
	breakOff := func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if _, again := seen.LoadOrStore(r.URL.String(), true); again {
			next.ServeHTTP(w, r)
			return
		}

		whole := httptest.NewRecorder()
		next.ServeHTTP(whole, r)
		maps.Copy(w.Header(), whole.Header())
		w.WriteHeader(whole.Code)

		// An object breaks off in its head, because a command may read no further.
		sent := whole.Body.Len() * 9 / 10
		if !r.URL.Query().Has("list-type") {
			sent = min(sent, 100)
		}
		_, _ = w.Write(whole.Body.Bytes()[:sent])
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	}

	var until atomic.Pointer[time.Time]
	slowDown := func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		until.CompareAndSwap(nil, new(time.Now().Add(2*time.Second)))
		if time.Now().Before(*until.Load()) {
			s3test.Refuse(w, http.StatusServiceUnavailable, "SlowDown")
			return
		}
		next.ServeHTTP(w, r)
	}

	for _, f := range []func(http.ResponseWriter, *http.Request, http.Handler){slowDown, breakOff} {
		fault.Store(&f)
		verified := s.archive("verify")

		seen.Clear()
		until.Store(nil)
		_, restored := s.restore()
		if verified != want || restored != want {
			t.Errorf("verified %+v and restored %+v, want %+v", verified, restored, want)
		}
	}
}
