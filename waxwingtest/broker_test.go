package waxwingtest_test

import (
	"errors"
	"os"
	"testing"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/waxwingtest"
)

// TestPublishAndRead is the example of the package: one client publishes, another reads.
func TestPublishAndRead(t *testing.T) {
	suite.StartsNode(t)
	broker := waxwingtest.New(t)
	orders, billing := broker.Client(t, "orders"), broker.Client(t, "billing")
	if _, err := orders.Publish(t.Context(), "orders.eu", client.Record{Body: []byte("1 book")}); err != nil {
		t.Fatal(err)
	}

	sub, err := billing.Subscribe(t.Context(), client.SubscribeOptions{Topics: []string{"orders.>"},
		From: client.Earliest()})
	if err != nil {
		t.Fatal(err)
	}

	for m, err := range sub.Messages(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		if string(m.Body) != "1 book" || m.Publisher != "spiffe://test.example/client/orders" {
			t.Errorf("got %q from %s", m.Body, m.Publisher)
		}
		break
	}
}

// TestPolicy shows that the policy of the options is in force.
func TestPolicy(t *testing.T) {
	suite.StartsNode(t)
	broker := waxwingtest.NewWith(t, waxwingtest.Options{Policy: `
bindings:
  - identity: spiffe://test.example/client/orders
    allow:
      - {verbs: [publish, manage], topics: [orders]}
auto_create:
  - {topics: orders}
`})

	if _, err := broker.Client(t, "orders").Publish(t.Context(), "orders", client.Record{}); err != nil {
		t.Error(err)
	}
	if _, err := broker.Client(t, "billing").Publish(t.Context(), "orders", client.Record{}); !errors.Is(err,
		client.ErrDenied) {
		t.Errorf("billing publishes: %v, want ErrDenied", err)
	}
}

// TestStart: a broker without a test serves clients, and leaves nothing behind, also if it does not start.
func TestStart(t *testing.T) {
	suite.StartsNode(t)
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	if _, err := waxwingtest.Start(waxwingtest.Options{Policy: "typo: 1"}); err == nil {
		t.Error("it started with a bad policy")
	}

	broker, err := waxwingtest.Start(waxwingtest.Options{})
	if err != nil {
		t.Fatal(err)
	}

	_, err = broker.Client(t, "orders").Publish(t.Context(), "orders", client.Record{})
	if err := errors.Join(err, broker.Close(), broker.Close()); err != nil {
		t.Error(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// BenchmarkNew measures how long a broker takes to start. The disk decides: compare TMPDIR=/dev/shm.
func BenchmarkNew(b *testing.B) {
	for b.Loop() {
		waxwingtest.New(b)
	}
}
