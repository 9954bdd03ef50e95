package s3test

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

const (
	day = 24 * time.Hour

	// DefaultRetention is that of the bucket: what the page advises for the default of archive.keep.
	DefaultRetention = 8 * day

	bucketARN = "arn:aws:s3:::BUCKET"
	keyARN    = "KEY-ARN"
)

// Server has one versioned bucket with object lock and a KMS key. Any goroutine may call its methods.
type Server struct {
	URL      string // for bucket.Open
	Endpoint string

	policy []statement

	mu      sync.Mutex
	objects map[string]*object // Guarded by mu.
	uploads map[string][]byte  // Guarded by mu. The parts so far, by key.
	denied  []string           // Guarded by mu.
}

type object struct {
	content       []byte
	stored, until time.Time
	extended      bool
}

// Start starts a server with the policy of a Markdown page, and puts credentials into the environment. If front is not
// nil, it gets each request first, and may pass it on.
func Start(t testing.TB, page string, front func(w http.ResponseWriter, r *http.Request, next http.Handler)) *Server {
	t.Setenv("AWS_ACCESS_KEY_ID", "tester")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "not-a-secret")

	s := &Server{policy: readPolicy(t, page), objects: map[string]*object{}, uploads: map[string][]byte{}}
	var handler http.Handler = http.HandlerFunc(s.serve)
	if front != nil {
		next := handler
		handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { front(w, r, next) })
	}

	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	s.Endpoint = server.URL
	s.URL = "s3://logs/PREFIX?endpoint=" + server.URL
	return s
}

// Denied returns the actions that the policy has refused, each with its resource.
func (s *Server) Denied() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.denied)
}

// Extended returns the keys of the objects whose lock was extended.
func (s *Server) Extended() (keys []string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for key, o := range s.objects {
		if o.extended {
			keys = append(keys, key)
		}
	}
	return keys
}

// EndLocks lets the locks of all objects run out.
func (s *Server) EndLocks() {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, o := range s.objects {
		o.until = time.Now().Add(-day)
	}
}

// Refuse responds with an S3 error.
func Refuse(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		Refuse(w, http.StatusBadRequest, "IncompleteBody")
		return
	}

	// The response is sent without the lock, so that a slow reader holds up nobody.
	response := httptest.NewRecorder()
	s.mu.Lock()
	s.respond(response, r, body)
	s.mu.Unlock()

	maps.Copy(w.Header(), response.Header())
	w.WriteHeader(response.Code)
	_, _ = response.Body.WriteTo(w) // The client may have gone.
}

// authorize asks the policy for each permission that Amazon requires for a request.
func (s *Server) authorize(r *http.Request, key string, until time.Time) bool {
	query := r.URL.Query()
	keys := map[string]string{"s3:if-none-match": r.Header.Get("If-None-Match")}
	var actions []string

	switch {
	case query.Has("object-lock"):
		actions = []string{"s3:GetBucketObjectLockConfiguration"}
	case key == "":
		actions = []string{"s3:ListBucket"}
	case query.Has("legal-hold"):
		actions = []string{"s3:GetObjectLegalHold"}
	case query.Has("retention") && r.Method == http.MethodGet:
		actions = []string{"s3:GetObjectRetention"}
	case query.Has("retention"):
		actions = []string{"s3:PutObjectRetention"}

		// Amazon does not say how it rounds. The store's clock may also be some minutes behind.
		left := time.Until(until) + 10*time.Minute
		keys["s3:object-lock-remaining-retention-days"] = fmt.Sprint(math.Ceil(left.Hours() / 24))
	case r.Method == http.MethodDelete && query.Has("uploadId"):
		actions = []string{"s3:AbortMultipartUpload"}
	case r.Method == http.MethodDelete && query.Has("versionId"):
		actions = []string{"s3:DeleteObjectVersion"}
	case r.Method == http.MethodDelete:
		actions = []string{"s3:DeleteObject"}
	case r.Method == http.MethodGet || r.Method == http.MethodHead:
		actions = []string{"s3:GetObject", "kms:Decrypt"}
	default:
		actions = []string{"s3:PutObject", "kms:GenerateDataKey", "kms:Decrypt"}
		keys["s3:ObjectCreationOperation"] = strconv.FormatBool(!query.Has("uploads") && !query.Has("partNumber"))
	}

	for _, action := range actions {
		resource := strings.TrimSuffix(bucketARN+"/"+key, "/")
		if strings.HasPrefix(action, "kms:") {
			resource = keyARN
		}
		if !allows(s.policy, action, resource, keys) {
			s.denied = append(s.denied, action+" "+resource)
			return false
		}
	}
	return true
}

func (s *Server) respond(w http.ResponseWriter, r *http.Request, body []byte) {
	_, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	query := r.URL.Query()

	var lock struct{ RetainUntilDate time.Time }
	if query.Has("retention") && r.Method == http.MethodPut && xml.Unmarshal(body, &lock) != nil {
		Refuse(w, http.StatusBadRequest, "MalformedXML")
		return
	}
	if !s.authorize(r, key, lock.RetainUntilDate) {
		Refuse(w, http.StatusForbidden, "AccessDenied")
		return
	}

	w.Header().Set("ETag", `"1"`)
	o := s.objects[key]
	switch {
	case query.Has("object-lock"):
		fmt.Fprintf(w, "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>"+
			"<Mode>COMPLIANCE</Mode><Days>%d</Days></DefaultRetention></Rule></ObjectLockConfiguration>",
			int(DefaultRetention/day))
	case key == "":
		s.list(w, query.Get("prefix"), query.Get("start-after"))
	case query.Has("uploads"):
		fmt.Fprint(w, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
	case query.Has("partNumber"):
		s.uploads[key] = append(s.uploads[key], body...)
	case query.Has("uploadId") && r.Method == http.MethodDelete:
		delete(s.uploads, key)
		w.WriteHeader(http.StatusNoContent)
	case query.Has("uploadId"):
		s.create(w, key, s.uploads[key])
		delete(s.uploads, key)
	case r.Method == http.MethodPut && !query.Has("retention"):
		s.create(w, key, body)

	case o == nil:
		Refuse(w, http.StatusNotFound, "NoSuchKey")
	case query.Has("legal-hold"):
		Refuse(w, http.StatusNotFound, "NoSuchObjectLockConfiguration")
	case query.Has("retention") && r.Method == http.MethodGet:
		fmt.Fprintf(w, "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>%s</RetainUntilDate></Retention>",
			o.until.UTC().Format(time.RFC3339))
	case query.Has("retention") && lock.RetainUntilDate.Before(o.until),
		r.Method == http.MethodDelete && time.Now().Before(o.until):
		Refuse(w, http.StatusForbidden, "AccessDenied")
	case query.Has("retention"):
		o.until = lock.RetainUntilDate
		o.extended = true
	case r.Method == http.MethodDelete:
		delete(s.objects, key)
		w.WriteHeader(http.StatusNoContent)
	default:
		w.Header().Set("X-Amz-Version-Id", "1")
		http.ServeContent(w, r, "", o.stored, bytes.NewReader(o.content))
	}
}

// create stores an object. The policy has already refused requests that could overwrite one.
func (s *Server) create(w http.ResponseWriter, key string, content []byte) {
	if s.objects[key] != nil {
		Refuse(w, http.StatusPreconditionFailed, "PreconditionFailed")
		return
	}

	s.objects[key] = &object{content: content, stored: time.Now(), until: time.Now().Add(DefaultRetention)}
	fmt.Fprint(w, "<CompleteMultipartUploadResult><Bucket>logs</Bucket><ETag>1</ETag></CompleteMultipartUploadResult>")
}

func (s *Server) list(w io.Writer, prefix, after string) {
	fmt.Fprint(w, "<ListBucketResult>")
	for _, key := range slices.Sorted(maps.Keys(s.objects)) {
		if strings.HasPrefix(key, prefix) && key > after {
			o := s.objects[key]
			fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size><LastModified>%s</LastModified></Contents>", key,
				len(o.content), o.stored.UTC().Format(time.RFC3339))
		}
	}
	fmt.Fprint(w, "</ListBucketResult>")
}
