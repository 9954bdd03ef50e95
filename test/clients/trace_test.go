package clients_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/clients"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
)

// span is the line of JSON that a traced service prints for each span.
type span struct {
	Name, Kind        string
	Trace, ID, Parent string
	Links             []string
	Attributes        map[string]any
}

// followTrace follows one trace from FastAPI through a Node worker to a Go responder, each with its real SDK.
//
// The order is posted twice, and the worker fails its first attempt at the very end. So both repeat their idempotency
// keys in other spans.
func followTrace(s *scene) {
	const traceID, browserID = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"
	root := processtest.Root(s)
	responder := filepath.Join(s.TempDir(), "responder")
	processtest.Go(s, nil, "build", "-C", root+"/contrib/otel", "-o", responder, "./internal/responder")
	s.begin() // Compiling may have used up the time.

	prices := s.name + ".prices"
	invoices := s.name + ".invoices"
	s.fill(client.GroupSpec{MaxDeliver: 2, Backoff: []time.Duration{time.Millisecond}})
	s.createTopic(invoices, 1)

	output := filepath.Join(s.TempDir(), "spans")
	s.startService("responder", exec.Command(responder), output)
	s.await("the responder", func() error {
		_, err := s.admin.Request(s.ctx, prices, client.Record{})
		return err
	})
	worker := s.startService("worker", exec.Command("node", root+"/client/typescript/test/traced-worker.mjs"), output)
	web, url := s.startWeb(root+"/client/python", output)

	for range 2 {
		order, err := http.NewRequestWithContext(s.ctx, "POST", url+"/orders", nil)
		s.must(err)
		order.Close = true
		order.Header.Set("traceparent", "00-"+traceID+"-"+browserID+"-01")
		order.Header.Set("baggage", "tenant=ada")

		answer, err := http.DefaultClient.Do(order)
		s.must(err)
		s.must(answer.Body.Close())
		s.equal("the status of the order", answer.StatusCode, http.StatusOK)
	}

	s.awaitAcknowledged(s.name)
	stored := s.stored(invoices)
	s.equal("invoices", len(stored), 1)
	s.equal("the baggage that the responder got", string(stored[0].Body), "tenant=ada")

	chain := s.awaitChain(output, "process "+prices, traceID, browserID)
	s.equal("the first span", chain[0].Name, "POST /orders")
	chain = slices.DeleteFunc(chain, func(one span) bool { return one.Attributes["messaging.system"] == nil })
	s.equal("spans of the libraries", len(chain), 4)

	s.checkSpan(chain[0], "send", s.name,
		map[string]any{"messaging.destination.partition.id": "0", "messaging.waxwing.offset": 0.0})
	s.checkSpan(chain[1], "process", s.name,
		map[string]any{"messaging.destination.partition.id": "0", "messaging.waxwing.offset": 0.0,
			"messaging.consumer.group.name": s.name, "messaging.waxwing.attempt": 2.0, "messaging.waxwing.publisher": web})
	s.checkSpan(chain[2], "send", prices, nil)
	s.checkSpan(chain[3], "process", prices, map[string]any{"messaging.waxwing.publisher": worker})
}

// startService starts a traced service that appends its spans to a file, and returns its identity.
func (s *scene) startService(name string, cmd *exec.Cmd, output string) (identity string) {
	file, err := os.OpenFile(output, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	s.must(err)
	defer file.Close()

	service := clients.Language{Name: name}
	o := s.options(service, "n1")
	cmd.Args = append(cmd.Args, s.name)
	cmd.Env = o.Environment()
	cmd.Stdout = file
	cmd.Stderr = o.Log

	s.must(cmd.Start())
	s.Cleanup(func() {
		_ = cmd.Process.Kill() // It may have ended.
		_ = cmd.Wait()
	})
	return s.identityOf(service)
}

// startWeb starts FastAPI. It inherits a socket that already listens, so requests wait until it is ready.
func (s *scene) startWeb(python, output string) (identity, url string) {
	listener, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	s.must(err)
	defer listener.Close()

	socket, err := listener.File()
	s.must(err)
	defer socket.Close()

	cmd := exec.Command(python+"/.venv/bin/python", python+"/tests/traced_web.py")
	cmd.ExtraFiles = []*os.File{socket}
	return s.startService("web", cmd, output), "http://" + listener.Addr().String()
}

// awaitChain returns the spans of a trace that lead from a root to the last span with a name. Parents come first.
func (s *scene) awaitChain(output, name, traceID, rootID string) (chain []span) {
	s.await("the spans", func() error {
		lines, err := os.ReadFile(output)
		s.must(err)

		var id string
		spans := map[string]span{}
		for line := range bytes.Lines(lines) {
			var one span
			if err := json.Unmarshal(line, &one); err != nil {
				return err // The line may not be complete yet.
			}

			spans[one.ID] = one
			if one.Name == name {
				id = one.ID
			}
		}

		for chain = nil; id != rootID; id = spans[id].Parent {
			if spans[id].Trace != traceID {
				return fmt.Errorf("the trace lacks the span %q:\n%s", id, lines)
			}
			chain = slices.Insert(chain, 0, spans[id])
		}
		return nil
	})
	return chain
}

// checkSpan requires the name, kind, links and attributes of an operation, and exactly these further attributes.
func (s *scene) checkSpan(got span, operation, topic string, further map[string]any) {
	s.Helper()
	want := got
	want.Name = operation + " " + topic
	want.Attributes = map[string]any{"messaging.system": "waxwing", "messaging.operation.name": operation,
		"messaging.operation.type": operation, "messaging.destination.name": topic}
	maps.Copy(want.Attributes, further)

	want.Kind = "producer"
	if operation == "process" {
		want.Kind = "consumer"
		want.Links = []string{got.Parent}
	}
	s.equal("span", got, want)
}
