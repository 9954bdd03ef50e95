package web_test

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// A client that loses its right while it reads an answer slowly does not get the rest.
func TestSlowTaker(t *testing.T) {
	const records = 100 // of 18,000 bytes in JSON
	deny := func(what string) string {
		return strings.Replace(brokertest.Policy, "bindings:", "    deny: [{verbs: [consume], "+what+"}]\nbindings:", 1)
	}
	synctest.Test(t, func(t *testing.T) {
		c := brokertest.StartCluster(t, brokertest.Options{AllPorts: true, Memory: true})
		admin, line := webtest.Dial(t, c.Nodes["n1"], "admin"), `{"body_base64":"`+strings.Repeat("A", 4_000)+"\"}\n"
		admin.Do("POST", "/v1/topics/t/records", strings.Repeat(line, records), "Content-Type", api.MediaNDJSON).Want(200)
		for _, loss := range []struct{ name, method, path, body string }{
			{"revoked", "POST", "/v1/revocations", `{"identity":"spiffe://test.example/client/revoked"}`},
			{"group", "PUT", "/v1/policy?expect=1", deny("groups: [group]")},
			{"topic", "PUT", "/v1/policy?expect=2", deny("topics: [t]")},
		} {
			admin.Do("PUT", "/v1/groups/"+loss.name, `{"topics":["t"]}`).Want(200)
			answer := webtest.DialHTTP1(t, c.Nodes["n1"], loss.name).Open("POST",
				"/v1/groups/"+loss.name+"/take?max=100&wait=1m", "")
			synctest.Wait()
			admin.Do(loss.method, loss.path, loss.body).Want(200)
			synctest.Wait()
			text, err := io.ReadAll(answer.Body)
			if n := bytes.Count(text, []byte(`"lease"`)); err == nil || n > records/2 {
				t.Errorf("%s: %d records, then %v", loss.name, n, err)
			}
		}
	})
}
