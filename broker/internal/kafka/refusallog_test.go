package kafka_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/brokertest"
	"github.com/waxwing-mq/waxwing/test/kafkatest"
)

// Revoked Kafka clients reconnect without end. One of them must not hide the others of its host in the log.
func TestEachRevokedClientOfAHostIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file, err := os.Create(filepath.Join(t.TempDir(), "log"))
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Memory: true, Change: func(o *node.Options) {
			o.Logger = slog.New(slog.NewTextHandler(file, nil))
		}})
		for _, name := range []string{"orders", "billing"} {
			who := "spiffe://test.example/client/" + name
			_, err := c.Native("admin").Revocations().Add(t.Context(), client.Revocation{Identity: who}, false)
			if err != nil {
				t.Fatal(err)
			}
			for range 3 {
				if _, err := kafkatest.Dial(t, c.Nodes["n1"], name).Conn.Read(make([]byte, 1)); err == nil {
					t.Fatal("a revoked client got an answer")
				}
			}
			synctest.Wait()
			log, err := os.ReadFile(file.Name())
			if n := strings.Count(string(log), "reason=revoked identity="+who); err != nil || n != 1 {
				t.Errorf("%d lines about %s, want 1 (%v):\n%s", n, name, err, log)
			}
		}
	})
}
