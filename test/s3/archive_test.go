package s3

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/types"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/client/admin"
	"github.com/waxwing-mq/waxwing/cluster/state"
	"github.com/waxwing-mq/waxwing/cluster/state/apply"
	"github.com/waxwing-mq/waxwing/identity/ca"
	"github.com/waxwing-mq/waxwing/storage"
	"github.com/waxwing-mq/waxwing/test/harness/buckettest"
	"github.com/waxwing-mq/waxwing/test/harness/logtest"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

const recordBytes = 256

// site is a cluster of real processes that archives to url.
type site struct {
	*processtest.Cluster
	t           testing.TB
	binary, url string
}

// startSite starts a cluster, which has no archive if url is empty.
func startSite(t testing.TB, binary string, nodes int, url string, more map[string]string) *site {
	s := newSite(t, processtest.Options{Nodes: nodes, Binary: binary}, url, more)
	s.Start(s.IDs...)
	return s
}

// newSite writes the files of a cluster.
func newSite(t testing.TB, o processtest.Options, url string, more map[string]string) *site {
	key, err := age.GenerateX25519Identity()
	must(t, err)
	settings := map[string]string{}
	if url != "" {
		settings["archive.url"], settings["archive.recipients"] = url, key.Recipient().String()
	}
	maps.Copy(settings, more)
	o.Settings = settings
	c := processtest.New(t, o)
	must(t, os.WriteFile(c.File("age.key"), []byte(key.String()+"\n"), 0o600))
	return &site{c, t, o.Binary, url}
}

func (s *site) dial(first int) *client.Client { return s.Dial(s.t, s.ClientOptions("tester", first)) }

func (s *site) createTopic(c *client.Client, name string, spec client.TopicSpec) {
	_, err := c.Topics().Create(s.t.Context(), name, spec)
	must(s.t, err)
}

// destroy kills all nodes at once, and returns when it did.
func (s *site) destroy() time.Time {
	at := time.Now()
	var killing sync.WaitGroup
	for _, p := range s.Processes() {
		killing.Go(p.Kill)
	}
	killing.Wait()
	return at
}

// report is what `archive verify` and `archive restore` print.
type report struct {
	Index  uint64 `json:"index"`
	Digest string `json:"state_digest"`
}

// archive runs a command of that family.
func (s *site) archive(verb string, args ...string) (r report) {
	s.t.Helper()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(s.t.Context(), s.binary, append([]string{"archive", verb, s.url, "-o", "json",
		"--decrypt-key", s.File("age.key"), "--ca", s.File(ca.RootsFile)}, args...)...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("archive %s: %v\n%s%s", verb, err, out, &stderr)
	}
	must(s.t, json.Unmarshal(out, &r))
	return r
}

// restore returns a new cluster of one node, made from the bucket alone and not yet started.
func (s *site) restore() (*site, report) {
	c := processtest.New(s.t, processtest.Options{Binary: s.binary, Authority: s.Authority})
	return &site{c, s.t, s.binary, ""}, s.archive("restore", "--data-dir", c.File("data"), "--node-id", "n1")
}

// digestAt returns the digest of a dead node's state at an entry. It uses only that node's folder.
func (s *site) digestAt(id string, index uint64) string {
	dir, m := s.File("data-"+id), state.New(apply.Limits{})
	head, sealed, err := storage.ReadHead(dir+"/storage", nil)
	must(s.t, err)
	if sealed {
		m, err = state.Restore(apply.Limits{}, storage.ReadCheckpoint(dir+"/storage", nil))
		must(s.t, err)
	}
	if head.Point.Index > index {
		s.t.Fatalf("%s has sealed entry %d, which is after %d", id, head.Point.Index, index)
	}

	log, err := wal.Open(dir+"/raft", wal.WithMetaStore(metaFile{}))
	must(s.t, err)
	defer log.Close()

	for i := head.Point.Index + 1; i <= index; i++ {
		var l raft.Log
		must(s.t, log.GetLog(i, &l))
		if l.Type == raft.LogCommand {
			must(s.t, m.Apply(i, l.Data, &apply.Effects{}))
		}
	}
	return fmt.Sprintf("%x", m.Digest())
}

// metaFile reads the list of files of a raft log, which is JSON between a version and a checksum.
type metaFile struct{ types.MetaStore }

func (metaFile) Load(dir string) (s types.PersistentState, _ error) {
	b, err := os.ReadFile(dir + "/META")
	if err != nil {
		return s, err
	}
	err = json.Unmarshal(b[1:len(b)-4], &s)
	return s, err
}

func (metaFile) CommitState(types.PersistentState) error { return nil }
func (metaFile) Close() error                            { return nil }

// load publishes numbered records to the topic load, at a fixed rate.
type load struct {
	stop  func()
	mu    sync.Mutex
	acked []time.Time // Guarded by mu. When each record was acknowledged.
}

func (s *site) startLoad(perSecond float64) *load {
	c := s.dial(0)
	s.createTopic(c, "load", client.TopicSpec{})
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	l, futures := &load{stop: func() { cancel(); running.Wait() }}, make(chan *client.Future, 1<<20)
	s.t.Cleanup(l.stop)

	running.Go(func() {
		defer close(futures)
		random := rand.NewChaCha8([32]byte{})
		for n, begin := 0, time.Now(); ctx.Err() == nil; <-time.After(time.Millisecond) {
			for ; float64(n) < time.Since(begin).Seconds()*perSecond && ctx.Err() == nil; n++ {
				body := make([]byte, recordBytes)
				random.Read(body)
				binary.BigEndian.PutUint64(body, uint64(n))
				select {
				case futures <- c.PublishAsync(ctx, "load", client.Record{Body: body}):
				case <-ctx.Done():
				}
			}
		}
	})

	running.Go(func() {
		for f := range futures {
			if _, err := f.Wait(ctx); err != nil {
				if ctx.Err() == nil {
					s.t.Errorf("publish: %v", err)
				}
				return
			}
			l.mu.Lock()
			l.acked = append(l.acked, time.Now())
			l.mu.Unlock()
		}
	})

	return l
}

func (l *load) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acked)
}

// awaitMore waits until n more records are acknowledged.
func (l *load) awaitMore(t testing.TB, n int) {
	t.Helper()
	want := l.count() + n
	await(t, "acknowledgements", func() error { return unless(l.count() >= want, "%d of %d", l.count(), want) })
}

func unless(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// readLoad starts a restored cluster, checks each record of the load, and returns how many there are.
func (s *site) readLoad() (n int) {
	s.Start("n1")
	c := s.dial(0)
	end, err := c.Publish(s.t.Context(), "load", client.Record{Body: []byte("end")})
	must(s.t, err)
	sub, err := c.Subscribe(s.t.Context(), client.SubscribeOptions{Topics: []string{"load"}, From: client.Earliest()})
	must(s.t, err)
	defer sub.Close()

	random, want := rand.NewChaCha8([32]byte{}), make([]byte, recordBytes)
	for m, err := range sub.Messages(s.t.Context()) {
		must(s.t, err)
		if int64(n) == end.Offset {
			break
		}

		random.Read(want)
		binary.BigEndian.PutUint64(want, uint64(n))
		if !bytes.Equal(m.Body, want) {
			s.t.Fatalf("record %d is %.16x, want %.16x", n, m.Body, want)
		}
		n++
	}

	return n
}

// awaitArchived waits until the bucket can restore all that was acknowledged so far.
func (s *site) awaitArchived() {
	s.t.Helper()
	c, applied := s.dial(0), uint64(0)
	defer c.Close(s.t.Context())

	await(s.t, "the archive", func() error {
		status, err := admin.New(c).Cluster().Status(s.t.Context())
		if err != nil {
			return err
		}

		for _, m := range status.Members {
			if applied == 0 && m.ID == status.Leader {
				applied = m.Applied
			}
		}

		a := status.Archive()
		return unless(a != nil && applied > 0 && a.Restorable >= applied, "it is at %+v, want entry %d", a, applied)
	})
}

// TestAllNodesAreDestroyed logs how much the restore lacks. That depends on the machine, and should be below 2 s.
func TestAllNodesAreDestroyed(t *testing.T) {
	store := startStore(t)
	s := startSite(t, processtest.Build(t), 3, urlOf(store.newBucket(t, "locked"), store.endpoint), nil)
	l := s.startLoad(20_000)
	l.awaitMore(t, 100_000)
	s.awaitArchived()
	l.awaitMore(t, 100_000+rand.N(20_000))
	leader := s.Leader()
	destroyed := s.destroy()
	l.stop()

	restored, r := s.restore()
	if want := s.digestAt(leader, r.Index); r.Digest != want {
		t.Errorf("the state at entry %d has the digest %s, and the original %s", r.Index, r.Digest, want)
	}
	n, lack := restored.readLoad(), time.Duration(0)
	if n < 100_000 {
		t.Errorf("%d records are restored, but 100,000 were reported as archived", n)
	} else if n < len(l.acked) {
		lack = destroyed.Sub(l.acked[n])
	}
	t.Logf("the restore lacks %d of %d acknowledged records, those of the last %.2f s; the rate was %.0f/s",
		max(len(l.acked)-n, 0), len(l.acked), lack.Seconds(), float64(len(l.acked))/destroyed.Sub(l.acked[0]).Seconds())
}

func TestFaultsAndLeaderChanges(t *testing.T) {
	logtest.Expect(t, "archive")
	store := startStore(t)
	p, name := store.startProxy(t), store.newBucket(t, "versioned")
	s := startSite(t, processtest.Build(t), 3, urlOf(name, p.endpoint)+"&timeout=1s",
		map[string]string{"storage.segment_bytes": "4194304"})
	l := s.startLoad(5000)
	for round := range 4 {
		p.set(func(*http.Request) fault { return []fault{none, fault(rand.N(int(damaged)))}[rand.N(2)] })
		before := p.faults.Load()
		await(t, "faults", func() error { return unless(p.faults.Load() >= before+5, "the nodes send no requests") })
		// The leader dies while the store has an object that the leader does not know of, or lacks several.
		p.set(func(*http.Request) fault { return []fault{answerHangs, requestHangs}[round%2] })
		l.awaitMore(t, 10_000) // publishers do not wait for the bucket
		leader := s.Leader()
		s.Kill(leader)
		l.awaitMore(t, 5000)
		s.Start(leader)
	}
	p.heal()
	l.stop()
	s.awaitArchived()
	leader := s.Leader()
	s.destroy()

	s.url = urlOf(name, store.endpoint)
	verified := s.archive("verify")
	restored, r := s.restore()
	if want := s.digestAt(leader, r.Index); r.Digest != want || verified != r {
		t.Errorf("restored %+v and verified %+v, but the original has the digest %s", r, verified, want)
	}
	if n := restored.readLoad(); n < len(l.acked) {
		t.Errorf("%d of %d acknowledged records are restored", n, len(l.acked))
	}
	t.Logf("%d faults, %d records, %d objects", p.faults.Load(), len(l.acked),
		len(buckettest.Names(t, open(t, s.url), "", "")))
}
