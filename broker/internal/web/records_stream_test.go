package web_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/broker/internal/session"
	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

func TestStreams(t *testing.T) {
	suite.Need(t, suite.Check)
	withFixture(t, brokertest.Options{}, filteredStreamIsNotSilent, resumeManyPartitions, stalledReadBlocksNoOther)
}

func filteredStreamIsNotSilent(f *fixture) {
	f.create("busy", 1)
	stream := f.Open("GET", pathOf("busy")+"?key=rare&limit=1", "", "Accept", api.MediaEvents)
	for range 2 {
		time.Sleep(8 * time.Second)
		f.post("busy", "other").Want(200)
	}
	f.post("busy", "found", "Waxwing-Key", "rare").Want(200)
	text, _ := io.ReadAll(stream.Body)
	if before, _, _ := strings.Cut(string(text), "data: "); strings.Count(before, "\n\n") != 2 {
		f.t.Errorf("want an id at the start and one after 15 s: %s", text)
	}
}

// resumeManyPartitions: only every second record has an id. A client that often loses its connection misses none.
func resumeManyPartitions(f *fixture) {
	const records = 21
	f.create("wide", 300)
	f.postLines("wide", numbered(records)).Want(200)
	seen, id := map[string]bool{}, ""
	for range records / 2 {
		stream := f.Open("GET", pathOf("wide")+"?from=earliest", "", "Accept", api.MediaEvents, "Last-Event-ID", id)
		events := bufio.NewScanner(stream.Body)
		nextEvent(events)
		for range 3 {
			e := nextEvent(events)
			seen[e["data"]] = true
			if e["id"] != "" {
				id = e["id"]
			}
		}
		stream.Body.Close()
	}

	if len(seen) != records || seen[""] {
		f.t.Errorf("%d different records of %d", len(seen), records)
	}
}

// stalledReadBlocksNoOther: the requests of one HTTP/2 connection are independent.
func stalledReadBlocksNoOther(f *fixture) {
	for range 2 {
		f.post("large", strings.Repeat("x", 600_000)).Want(200)
	}

	h := webtest.Dial(f.t, f.cluster.Nodes["n1"], "stalls")
	h.Transport.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}
	h.Do("PUT", "/v1/groups/g", `{"topics":["busy"]}`).Want(200)
	defer h.Open("GET", pathOf("large"), "").Body.Close()

	synctest.Wait()
	began := time.Now()
	h.Do("GET", pathOf("busy"), "").Want(200, "found")
	h.Do("POST", "/v1/groups/g/take", "").Want(200, "other")
	if took := time.Since(began); took > 5*time.Second {
		f.t.Errorf("a read and a take have waited %v", took)
	}
}

// A request waits while its identity has too much left to read. That must not stop the reads of its connection.
func TestWaitingRequestBlocksNoRead(t *testing.T) {
	limits := session.DefaultLimits()
	limits.InFlightBytes, limits.WindowBytes = limits.BatchBytes, limits.BatchBytes
	withFixture(t, brokertest.Options{Limits: limits}, func(f *fixture) {
		for range 2 {
			f.post("t", strings.Repeat("x", 200_000)).Want(200)
		}
		h := webtest.Dial(f.t, f.cluster.Nodes["n1"], "reader")
		h.Transport.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}
		read := h.Open("GET", pathOf("t"), "")
		synctest.Wait()

		// The JSON of this dead letter is more than the identity may leave unread.
		f.post("dead", strings.Repeat("\x00", 400_000)).Want(200)
		f.Do("PUT", "/v1/groups/g", `{"topics":["dead"]}`).Want(200)
		var taken struct{ Records []struct{ Lease string } }
		f.Do("POST", "/v1/groups/g/take?wait=1m", "").Decode(&taken)
		f.Do("POST", "/v1/groups/g/settle", `{"leases":[{"action":"reject","lease":"`+taken.Records[0].Lease+`"}]}`)
		unread := h.Open("GET", "/v1/groups/g/dead-letters?bodies", "")

		var waiting sync.WaitGroup
		waiting.Go(func() { h.Do("GET", "/v1/whoami", "") })
		synctest.Wait()
		began := time.Now()
		if _, err := io.Copy(io.Discard, read.Body); err != nil || time.Since(began) > time.Second {
			f.t.Errorf("%v after %v", err, time.Since(began))
		}
		unread.Body.Close()
		waiting.Wait()
	})
}

// A pattern can grow beyond the partitions that a read can resume. It must not return a cursor that is useless.
func TestCursorOfTooManyPartitions(t *testing.T) {
	suite.Need(t, suite.Full)
	withFixture(t, brokertest.Options{}, func(f *fixture) {
		for i := range 10 {
			f.create(fmt.Sprint("w.", i), 1_000)
		}

		cursor := f.wantRead("w.*", "cursor=", "end")
		stream := f.Open("GET", pathOf("w.*")+"?wait=1s", "", "Accept", api.MediaEvents)
		f.create("w.more", 1)
		if text, err := io.ReadAll(stream.Body); err == nil || !strings.Contains(string(text), "narrower pattern") {
			f.t.Errorf("the stream ends with %v, and does not say why", err)
		}
		f.get("w.*", "wait=1s&cursor="+cursor).Want(413, "narrower pattern")
	})
}
