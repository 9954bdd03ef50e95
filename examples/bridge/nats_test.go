package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/waxwing-mq/waxwing/client"
)

func TestNATSBridgeKeepsKeysHeadersAndOrder(t *testing.T) {
	js := startJetStream(t)
	waxwing := newTarget(t, "from-nats.md")
	publish := func(message *nats.Msg) {
		if _, err := js.PublishMsg(t.Context(), message); err != nil {
			t.Fatal(err)
		}
	}

	publish(&nats.Msg{Subject: "orders.17.created", Data: []byte("apples"),
		Header: nats.Header{"Tag": {"b", "a"}, "Region": {"eu"}}})
	publish(&nats.Msg{Subject: "orders.17.paid", Data: []byte("outside the filter")})
	publish(&nats.Msg{Subject: "orders.18.created"})
	want := []string{
		"key=17 body=apples Region:eu Tag:b Tag:a nats-subject:orders.17.created",
		"key=18 body= nats-subject:orders.18.created",
	}
	for i := range 100 {
		publish(&nats.Msg{Subject: "orders.19.created", Data: fmt.Append(nil, i)})
		want = append(want, fmt.Sprintf("key=19 body=%d nats-subject:orders.19.created", i))
	}

	// This bridge receives the first message and exits without acknowledging it.
	if err := <-waxwing.runAs(t.Context(), "stranger"); !errors.Is(err, client.ErrDenied) {
		t.Fatalf("a bridge without permission returned %v, want a denial", err)
	}
	waxwing.expectCopies(want)

	// Without its consumer the bridge receives every message again, as if all its acknowledgements had been lost.
	if err := js.DeleteConsumer(t.Context(), "ORDERS", "waxwing-orders~created"); err != nil {
		t.Fatal(err)
	}
	publish(&nats.Msg{Subject: "orders.20.created", Data: []byte("last")})
	waxwing.expectCopies(append(want, "key=20 body=last nats-subject:orders.20.created"))
}

func TestNATSBridgeRefusesAFilterOfTwoStreams(t *testing.T) {
	js := startJetStream(t)
	other := jetstream.StreamConfig{Name: "RETURNS", Subjects: []string{"returns.>"}}
	if _, err := js.CreateStream(t.Context(), other); err != nil {
		t.Fatal(err)
	}

	waxwing := newTarget(t, "from-nats.md")
	waxwing.args[1] = "*.*.created"
	err := <-waxwing.runAs(t.Context(), "bridge")
	if err == nil || !strings.Contains(err.Error(), "ORDERS") || !strings.Contains(err.Error(), "RETURNS") {
		t.Errorf("the bridge returned %v, want an error that names both streams", err)
	}
}

func TestWildcardsBecomeTheKey(t *testing.T) {
	for filter, want := range map[string]string{"a.b.c.d": "", "a.*.c.*": "b.d", "a.*.>": "b.c.d", ">": "a.b.c.d"} {
		got := subjectKey(filter, "a.b.c.d")
		if string(got) != want || (got == nil) != (want == "") {
			t.Errorf("filter %s gives the key %q, want %q", filter, got, want)
		}
	}
}

// startJetStream starts a server with the stream ORDERS, and points NATS_URL at it.
func startJetStream(t *testing.T) jetstream.JetStream {
	t.Helper()
	options := &server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: t.TempDir(),
		NoSigs: true}
	broker, err := server.NewServer(options)
	if err != nil {
		t.Fatal(err)
	}
	broker.Start()
	t.Cleanup(broker.Shutdown)
	if !broker.ReadyForConnections(time.Minute) {
		t.Fatal("NATS has not started")
	}
	t.Setenv("NATS_URL", broker.ClientURL())

	conn, err := nats.Connect(broker.ClientURL())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn)
	if err != nil {
		t.Fatal(err)
	}

	stream := jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.>"}}
	if _, err := js.CreateStream(t.Context(), stream); err != nil {
		t.Fatal(err)
	}
	return js
}
