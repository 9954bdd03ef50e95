package e2e

import (
	"encoding/json"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/processtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// readingCommands only read or diagnose.
var readingCommands = []string{"whoami", "version", "clients", "export", "top -n 1 --interval 100ms",
	"doctor", "doctor --publish orders --subscribe orders --kafka $KAFKA", "handshake", "handshake --resume",
	"healthcheck -c $CONFIG", "healthcheck -c $CONFIG --page /readyz", "config check $CONFIG",
	"cluster status", "cluster members", "storage status",
	"topic ls", "topic show orders", "topic peek orders", "sub orders --from earliest -n 1",
	"group ls", "group show billing", "dlq ls billing", "schedule ls", "transaction ls",
	"policy show", "policy diff -f $POLICY", "revoke ls", "cert ls", "token ls", "snapshot save $BACKUP",
}

// An operator who looks for a fault must not find the traces of looking.
func TestReadingCommandsCauseNoWarning(t *testing.T) {
	suite.Need(t, suite.Full)
	c := newProcesses(t, processtest.Options{Nodes: 3, HTTPS: true, Kafka: true})
	c.Start(c.IDs...)
	files := c.ClientFiles("admin")
	dir := t.TempDir()

	run := func(id, line string) {
		address := c.Address(id)
		env := map[string]string{"WAXWING_SERVER": address.Client, "WAXWING_CERT": files.Cert, "WAXWING_KEY": files.Key,
			"WAXWING_CA": files.CA, "WAXWING_CONFIG_DIR": dir, "WAXWING_TIMEOUT": cmdtest.SlowMachine["WAXWING_TIMEOUT"],
			"KAFKA": address.Kafka, "HTTPS": address.HTTPS, "CONFIG": c.File(id + ".yaml"),
			"POLICY": c.File("policy.yaml"), "BACKUP": c.File(id + ".backup")}
		lookUp := func(key string) string { return env[key] }

		var out logBuffer
		a := &cmdtest.App{Stdin: strings.NewReader(""), Stdout: &out, Stderr: &out, Env: lookUp}
		if code := cmdtest.Run(t.Context(), a, strings.Fields(os.Expand(line, lookUp))); code != cmdtest.ExitOK {
			t.Errorf("%s on %s: exit code %d: %s", line, id, code, &out)
		}
	}

	run("n1", "pub orders first")
	run("n1", "group create billing --topic orders")

	began := time.Now()
	for _, id := range c.IDs {
		for _, line := range readingCommands {
			run(id, line)
		}
	}
	ended := time.Now()

	// Only a process that has ended has certainly written all its lines.
	for id, p := range c.Processes() {
		if err := p.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}

		for text := range strings.Lines(p.Log()) {
			var line struct {
				Time  time.Time
				Level slog.Level
			}
			if err := json.Unmarshal([]byte(text), &line); err != nil {
				t.Fatalf("%s: %v: %s", id, err, text)
			}
			if line.Level >= slog.LevelWarn && line.Time.After(began) && line.Time.Before(ended) {
				t.Errorf("%s: %s", id, text)
			}
		}
	}
}
