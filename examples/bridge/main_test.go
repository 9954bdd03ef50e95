package main

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/waxwingtest"
)

// policy lets the identity "bridge" only publish. Any identity other than it and "admin" has no permissions.
const policy = `
bindings:
  - identity: spiffe://test.example/client/admin
    allow: [{verbs: [manage, publish, subscribe], topics: [">"]}, {verbs: [admin]}]
  - identity: spiffe://test.example/client/bridge
    allow: [{verbs: [publish], topics: [">"]}]
`

// target is a Waxwing broker with the topic that a guide's bridge writes to.
type target struct {
	t      *testing.T
	broker *waxwingtest.Broker
	admin  *client.Client
	args   []string // of the bridge, as the guide shows them
	topic  string
}

func newTarget(t *testing.T, guide string) *target {
	t.Helper()
	page, err := os.ReadFile("../../docs/guides/" + guide)
	if err != nil {
		t.Fatal(err)
	}
	command := regexp.MustCompile(`go run -C examples/bridge \. (.*)`).FindSubmatch(page)
	if command == nil {
		t.Fatalf("%s does not start the bridge", guide)
	}
	args := strings.Fields(strings.ReplaceAll(string(command[1]), "'", ""))

	broker := waxwingtest.NewWith(t, waxwingtest.Options{Policy: policy})
	w := &target{t: t, broker: broker, admin: broker.Client(t, "admin"), args: args, topic: args[2]}
	if _, err := w.admin.Topics().Create(t.Context(), w.topic, client.TopicSpec{}); err != nil {
		t.Fatal(err)
	}
	return w
}

// runAs runs the bridge with the certificate of an identity.
func (w *target) runAs(ctx context.Context, name string) <-chan error {
	options := w.broker.ClientOptions(name)
	w.t.Setenv("WAXWING_CONFIG_DIR", w.t.TempDir())
	w.t.Setenv("WAXWING_SERVER", w.broker.Addr)
	w.t.Setenv("WAXWING_CERT", options.CertFile)
	w.t.Setenv("WAXWING_KEY", options.KeyFile)
	w.t.Setenv("WAXWING_CA", options.CAFile)

	done := make(chan error, 1)
	go func() { done <- run(ctx, w.args) }()
	return done
}

// expectCopies runs the bridge until the topic has as many records as want, stops it, and compares the records.
func (w *target) expectCopies(want []string) {
	w.t.Helper()
	running, stop := context.WithCancel(w.t.Context())
	defer stop()
	done := w.runAs(running, "bridge")

	reading, bridgeEnded := context.WithCancelCause(w.t.Context())
	go func() { bridgeEnded(<-done) }()

	records, err := w.admin.Subscribe(reading, client.SubscribeOptions{Topics: []string{w.topic}, From: client.Earliest()})
	if err != nil {
		w.t.Fatalf("subscribe: %v; the bridge returned %v", err, context.Cause(reading))
	}
	defer records.Close()

	var got []string
	for range want {
		message, err := records.Next(reading)
		if err != nil {
			w.t.Fatalf("after %d records: %v; the bridge returned %v", len(got), err, context.Cause(reading))
		}
		got = append(got, describe(message.Record))
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("the topic has\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}

	stop()
	<-reading.Done()
	if err := context.Cause(reading); err != context.Canceled { //nolint:errorlint // Only a nil cause becomes this value.
		w.t.Errorf("the stopped bridge returned %v, want no error", err)
	}
}

func describe(record client.Record) string {
	text := fmt.Sprintf("key=%s body=%s", record.Key, record.Body)
	if record.Body == nil {
		text += "(tombstone)"
	}
	for _, header := range record.Headers {
		text += fmt.Sprintf(" %s:%s", header.Name, header.Value)
	}
	return text
}
