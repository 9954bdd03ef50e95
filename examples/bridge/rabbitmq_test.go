package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/waxwing-mq/waxwing/bench/launch"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/poll"
)

func TestRabbitMQBridgeKeepsKeysHeadersAndOrder(t *testing.T) {
	channel := startRabbitMQ(t)
	waxwing := newTarget(t, "from-rabbitmq.md")
	queue := waxwing.args[1]

	if _, err := channel.QueueDeclare(queue, true, false, false, false, nil); err != nil {
		t.Fatal(err)
	}
	if err := channel.QueueBind(queue, "#", "amq.topic", false, nil); err != nil {
		t.Fatal(err)
	}
	publish := func(key string, message amqp.Publishing) {
		if err := channel.PublishWithContext(t.Context(), "amq.topic", key, false, false, message); err != nil {
			t.Fatal(err)
		}
	}

	publish("customer.17", amqp.Publishing{Body: []byte("apples"), ContentType: "text/plain", MessageId: "m1",
		Priority: 3, Headers: amqp.Table{"region": "eu", "count": 3, "raw": []byte("x"), "to": amqp.Table{"ok": true}}})
	publish("customer.18", amqp.Publishing{})
	want := []string{
		`key=customer.17 body=apples count:3 raw:x region:eu to:{"ok":true} ` +
			"amqp-exchange:amq.topic amqp-message-id:m1 amqp-priority:3 content-type:text/plain",
		"key=customer.18 body= amqp-exchange:amq.topic",
	}
	for i := range 100 {
		publish("customer.19", amqp.Publishing{Body: fmt.Append(nil, i)})
		want = append(want, fmt.Sprintf("key=customer.19 body=%d amqp-exchange:amq.topic", i))
	}

	// This bridge receives the first message and exits without acknowledging it.
	if err := <-waxwing.runAs(t.Context(), "stranger"); !errors.Is(err, client.ErrDenied) {
		t.Fatalf("a bridge without permission returned %v, want a denial", err)
	}
	waxwing.expectCopies(want)

	// After an orderly stop, the next bridge continues without a duplicate.
	publish("customer.20", amqp.Publishing{Body: []byte("last")})
	waxwing.expectCopies(append(want, "key=customer.20 body=last amqp-exchange:amq.topic"))
}

// startRabbitMQ starts a node on loopback, and points AMQP_URL at it.
func startRabbitMQ(t *testing.T) *amqp.Channel {
	t.Helper()
	if _, err := exec.LookPath("rabbitmq-server"); err != nil {
		t.Skip("install RabbitMQ, or run this test under .ci/rabbitmq")
	}

	ports := &launch.Ports{}
	t.Cleanup(ports.Close)
	reserve := func() string {
		address, err := ports.Reserve("127.0.0.1")
		if err != nil {
			t.Fatal(err)
		}
		_, port, _ := net.SplitHostPort(address)
		return port
	}

	dir := t.TempDir()
	port := reserve()
	config := "listeners.tcp.1 = 127.0.0.1:" + port + "\ndistribution.listener.interface = 127.0.0.1\n"
	if err := os.WriteFile(filepath.Join(dir, "rabbitmq.conf"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	env := []string{
		"HOME=" + dir,
		"RUNNING_UNDER_SYSTEMD=true", // The start script then becomes the server, so that killing it ends the server.
		"ERL_EPMD_ADDRESS=127.0.0.1",
		"ERL_EPMD_PORT=" + reserve(),
		"RABBITMQ_DIST_PORT=" + reserve(),
		"RABBITMQ_NODENAME=bridge@localhost",
		"RABBITMQ_CONFIG_FILE=" + filepath.Join(dir, "rabbitmq.conf"),
		"RABBITMQ_ENABLED_PLUGINS_FILE=" + filepath.Join(dir, "plugins"),
		"RABBITMQ_MNESIA_BASE=" + filepath.Join(dir, "data"),
		"RABBITMQ_LOG_BASE=" + filepath.Join(dir, "logs"),
	}

	// RabbitMQ would otherwise start an epmd that outlives the test.
	for _, program := range []string{"epmd", "rabbitmq-server"} {
		//nolint:forbidigo // The harnesses start only Waxwing, not RabbitMQ.
		process, err := launch.Spawn(launch.Options{Binary: program, Env: env, Stderr: t.Output()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(process.Kill)
	}

	url := "amqp://127.0.0.1:" + port
	t.Setenv("AMQP_URL", url)
	var conn *amqp.Connection
	poll.Until(t, "RabbitMQ accepts connections", 100*time.Millisecond, 3*time.Minute, func() (err error) {
		conn, err = amqp.Dial(url)
		return err
	})
	t.Cleanup(func() { conn.Close() })

	channel, err := conn.Channel()
	if err != nil {
		t.Fatal(err)
	}
	return channel
}
