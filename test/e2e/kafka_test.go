package e2e

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestDevKcat runs the two kcat commands exactly as dev prints them.
func TestDevKcat(t *testing.T) {
	if _, err := exec.LookPath("kcat"); err != nil {
		t.Skip("install kcat to run this test")
	}

	suite.Need(t, suite.Full)
	d := newCommandLine(t)
	_, lines := d.dev("--dir", "with space")
	for i, line := range lines[3:] {
		out, code := d.finish(d.command("sh", "-c", line))
		if code != 0 || i == 1 && !strings.Contains(out, "hello\n") {
			t.Fatalf("%s: exit code %d: %s", line, code, out)
		}
	}
}

func TestDoctorKafka(t *testing.T) {
	suite.Need(t, suite.Full)
	const rules = `
roles:
  app: {allow: [{verbs: [publish], topics: [orders]}, {verbs: [admin]}]}
bindings:
  - {identity: "spiffe://test.example/client/{name}", roles: [app]}
`

	d, c := newCommandLine(t), brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Policy: rules})
	want := func(name, address string, wantCode int, text string) {
		t.Helper()
		f := c.PKI.ClientFiles(name)
		out, code := d.run("doctor", "-s", c.Nodes["n1"].ClientAddr(), "--cert", f.Cert, "--key", f.Key, "--ca", f.CA,
			"--kafka", address)
		if code != wantCode || !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
			t.Errorf("exit code %d, want %d and %q: %s", code, wantCode, text, out)
		}
	}

	kafkatest.Do[kmsg.Response](kafkatest.Dial(t, c.Nodes["n1"], "a"),
		&kmsg.DeleteTopicsRequest{TopicNames: []string{"orders"}})
	want("a", c.Nodes["n1"].KafkaAddr(), 1, "manage orders was denied")
	want("b", c.Nodes["n1"].KafkaAddr(), 0, "no recent refusals")
	want("b", c.Nodes["n1"].ClientAddr(), 1, "listen.kafka")
	c = brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Change: func(o *node.Options) {
		o.AdvertiseKafka = "127.0.0.1:1"
	}})
	want("b", c.Nodes["n1"].KafkaAddr(), 1, "advertises 127.0.0.1:1")
}

func TestDoctorFindsAVoterWithoutAKafkaPort(t *testing.T) {
	suite.Need(t, suite.Full)
	c := brokertest.StartCluster(t, brokertest.Options{Nodes: 3, AllPorts: true, Change: func(o *node.Options) {
		setting := `listen.kafka: ":9093"`
		if o.ID == "n3" {
			o.Listen.Kafka = ""
			setting = `listen.kafka: ""`
		}
		o.SharedSettings = func() []string { return []string{setting} }
	}})

	f := c.PKI.ClientFiles("admin")
	out, code := newCommandLine(t).run("doctor", "-s", c.Nodes["n1"].ClientAddr(), "--cert", f.Cert, "--key", f.Key,
		"--ca", f.CA, "--kafka", c.Nodes["n1"].KafkaAddr())

	const want = "without a Kafka port leads: n3"
	if code != 1 || !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
		t.Errorf("exit code %d, want 1 and %q: %s", code, want, out)
	}
}
