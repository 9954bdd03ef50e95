package bucket_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// The answers are those that Amazon documents, and one of versitygw 1.8. test/s3 asks a real server.
func TestOnlyLocksThatAreTooShortAreExtended(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	extended := make(chan string, 8)
	store := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		refuse := func(status int, code string) {
			w.WriteHeader(status)
			fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
		}
		switch name := path.Base(r.URL.Path); {
		case name == "plain":
			refuse(http.StatusNotFound, "ObjectLockConfigurationNotFoundError")
		case name == "forbidden":
			refuse(http.StatusForbidden, "AccessDenied")
		case name == "locked", name == "versitygw":
			fmt.Fprint(w, "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>"+
				"<Mode>COMPLIANCE</Mode><Days>7</Days></DefaultRetention></Rule></ObjectLockConfiguration>")
		case name == "missing":
			refuse(http.StatusNotFound, "NoSuchKey")
		case r.Method == http.MethodPut:
			body, _ := io.ReadAll(r.Body)
			_, mode, _ := strings.Cut(string(body), "<Mode>")
			extended <- name + " " + mode[:len("COMPLIANCE")]
		case name == "unlocked":
			refuse(http.StatusNotFound, "NoSuchObjectLockConfiguration")
		default:
			until := time.Now().AddDate(0, 0, map[string]int{"short": 7, "long": 8}[name])
			element := "Retention"
			if strings.HasPrefix(r.URL.Path, "/versitygw/") {
				element = "ObjectLockRetention"
			}
			fmt.Fprintf(w, "<%s><Mode>GOVERNANCE</Mode><RetainUntilDate>%s</RetainUntilDate></%[1]s>",
				element, until.Format(time.RFC3339))
		}
	}))
	defer store.Close()

	for _, name := range []string{"plain", "forbidden", "locked", "versitygw"} {
		b := open(t, "s3://"+name+"?endpoint="+store.URL).(bucket.Locker)
		err := b.ExtendLocks(t.Context(), []string{"missing", "short", "long", "unlocked"}, 12*time.Hour)
		if (err != nil) != (name == "forbidden") {
			t.Errorf("bucket %s: %v", name, err)
		}
	}

	close(extended)
	var got []string
	for name := range extended {
		got = append(got, name)
	}

	if want := slices.Repeat([]string{"short GOVERNANCE", "unlocked COMPLIANCE"}, 2); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTheWordsOfARefusalDoNotMakeAnObjectLocked(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")

	store := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch name := path.Base(r.URL.Path); {
		case r.Method == http.MethodHead:
			w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		case r.Method == http.MethodDelete:
			w.WriteHeader(http.StatusForbidden)
			fmt.Fprintf(w, "<Error><Code>AccessDenied</Code><Message>%s</Message></Error>", name)
		case r.URL.Query().Has("legal-hold"):
			status := map[bool]string{true: "ON", false: "OFF"}[name == "held"]
			fmt.Fprintf(w, "<LegalHold><Status>%s</Status></LegalHold>", status)
		default:
			until := time.Now().AddDate(0, 0, map[bool]int{true: 1, false: -1}[name == "retained"])
			fmt.Fprintf(w, "<Retention><RetainUntilDate>%s</RetainUntilDate></Retention>", until.Format(time.RFC3339))
		}
	}))
	defer store.Close()

	b := open(t, "s3://bucket?endpoint="+store.URL)
	for name, locked := range map[string]bool{"retained": true, "held": true, "not about object lock": false} {
		if err := b.Delete(t.Context(), name); err == nil || errors.Is(err, bucket.ErrLocked) != locked {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
