package costs

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
)

// httpsClient uses one connection of HTTP/1.1.
type httpsClient struct {
	*site
	transport *http.Transport
	api       string
}

func httpsFrontEnd(s *site) frontEnd {
	c := &httpsClient{site: s, transport: &http.Transport{TLSClientConfig: s.TLS(identity)},
		api: "https://" + s.Process("n1").Ready.HTTPS + "/v1/"}
	s.b.Cleanup(c.transport.CloseIdleConnections)

	// each makes a call for each item.
	each := func(call func(name string, i int)) operation {
		return func(_ *site, name string, items int) {
			for i := range items {
				call(name, i)
			}
		}
	}

	return frontEnd{name: "https", cpuTime: s.ownTime, operations: map[string]operation{
		"publish":        c.publishLines,
		"publish-singly": each(func(name string, i int) { c.call("POST", "topics/"+name+"/records", bodies[i]) }),
		"publish-keyed": each(func(name string, i int) {
			c.call("POST", "topics/"+name+"/records", bodies[i], "Idempotency-Key", topicOf(name, i))
		}),
		"schedule":       each(func(name string, i int) { c.call("POST", "topics/"+name+"/scheduled?due=1h", line(i)) }),
		"list-scheduled": func(_ *site, _ string, items int) { c.list("scheduled?", items) },
		"read":           func(_ *site, name string, items int) { c.read(name, items) },
		"read-pattern":   func(_ *site, name string, items int) { c.read(name+".*", items) },
		"consume":        c.consume,
		"request":        each(func(_ string, i int) { c.call("POST", "topics/"+echoTopic+"/requests", line(i)) }),
		"list-dead":      func(_ *site, name string, items int) { c.list("groups/"+name+"/dead-letters?bodies&", items) },
		"replay-dead":    c.replayDead,
		"list-topics":    func(_ *site, name string, items int) { c.list("topics?pattern="+name+".*&", items) },
		"alter-topic": each(func(name string, i int) {
			c.call("PATCH", "topics/"+name, fmt.Appendf(nil, `{"max_age":"%dh"}`, i+1))
		}),
		"alter-group": each(func(name string, i int) {
			c.call("PATCH", "groups/"+name, fmt.Appendf(nil, `{"max_deliver":%d}`, i+1))
		}),
		"delete-topics": each(func(name string, i int) { c.call("DELETE", "topics/"+topicOf(name, i), nil) }),
	}}
}

// line returns a record as a line of NDJSON. Its body is ASCII, which Go and JSON quote alike.
func line(i int) []byte { return fmt.Appendf(nil, "{\"body\":%q}\n", bodies[i]) }

// call returns the body of a successful response. headers are pairs of name and value.
func (c *httpsClient) call(method, path string, body []byte, headers ...string) []byte {
	request, err := http.NewRequestWithContext(c.b.Context(), method, c.api+path, bytes.NewReader(body))
	c.must(err)
	for pair := range slices.Chunk(headers, 2) {
		request.Header.Set(pair[0], pair[1])
	}

	response, err := c.transport.RoundTrip(request)
	c.must(err)
	defer response.Body.Close()

	text, err := io.ReadAll(response.Body)
	c.must(err)
	if response.StatusCode >= http.StatusMultipleChoices {
		c.b.Fatalf("%s %s: %s: %s", method, path, response.Status, text)
	}
	return text
}

func (c *httpsClient) post(path string, value any) {
	body, err := json.Marshal(value)
	c.must(err)
	c.call("POST", path, body)
}

func (c *httpsClient) publishLines(_ *site, name string, items int) {
	const linesPerRequest = 1_000
	for first := 0; first < items; first += linesPerRequest {
		var lines []byte
		for i := first; i < min(first+linesPerRequest, items); i++ {
			lines = append(lines, line(i)...)
		}
		c.call("POST", "topics/"+name+"/records", lines, "Content-Type", "application/x-ndjson")
	}
}

func (c *httpsClient) read(pattern string, items int) {
	c.want("records", bytes.Count(c.call("GET", "topics/"+pattern+"/records", nil), []byte("\n")), items)
}

// list follows all pages, and returns the IDs of the items. path ends with ? or &.
func (c *httpsClient) list(path string, items int) (ids []json.RawMessage) {
	for query := ""; ; {
		var page struct {
			Items []struct{ ID json.RawMessage }
			Next  string
		}
		c.must(json.Unmarshal(c.call("GET", path+query, nil), &page))
		for _, item := range page.Items {
			ids = append(ids, item.ID)
		}

		if page.Next == "" {
			c.want("items", len(ids), items)
			return ids
		}
		query = "page=" + url.QueryEscape(page.Next)
	}
}

func (c *httpsClient) consume(_ *site, name string, items int) {
	for items > 0 {
		var taken struct{ Records []struct{ Lease string } }
		c.must(json.Unmarshal(c.call("POST", "groups/"+name+"/take?max=100&wait=1m", nil), &taken))

		var leases []map[string]string
		for _, r := range taken.Records {
			leases = append(leases, map[string]string{"lease": r.Lease, "action": "ack"})
		}
		c.post("groups/"+name+"/settle", map[string]any{"leases": leases})
		items -= len(leases)
	}
}

func (c *httpsClient) replayDead(_ *site, name string, items int) {
	const idsMax = 1_000
	for ids := range slices.Chunk(c.list("groups/"+name+"/dead-letters?", items), idsMax) {
		c.post("groups/"+name+"/dead-letters/replay", map[string]any{"ids": ids})
	}
}
