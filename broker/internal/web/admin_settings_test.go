package web_test

import (
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// sendBack: the answer of a GET is a body for PUT and PATCH, of the same resource or of a copy.
func sendBack(t *testing.T, h *webtest.Client) {
	for _, c := range []struct{ path, body, settings string }{
		{"/v1/topics/plain", `{}`,
			`"partitions":1,"max_age":"0s","max_bytes":0,"max_records":0,"compact":false,"min_age":"0s","tombstone_age":"0s"`},
		{"/v1/topics/limited", `{"partitions":4,"max_age":"1d","max_bytes":"10GiB","max_records":40}`,
			`"max_bytes":10737418240,"max_records":40,"compact":false,"min_age":"0s","tombstone_age":"0s",` +
				`"append_time":false,"compact_within":"0s","max_message_bytes":0,"kafka_configs":"","queue":false,` +
				`"max_event_ahead":"0s","kafka_compression":"","tiered":false,"local_age":"0s","protected":false,` +
				`"max_bytes_total":42949672960,"max_records_total":160`},
		{"/v1/topics/compacted", `{"compact":true}`, `"compact":true,"min_age":"0s","tombstone_age":"24h0m0s"`},
		{"/v1/groups/plain", `{"topics":["plain"]}`, `"paused":false,"topics":["plain"],"ack_wait":"30s","max_deliver":0,` +
			`"backoff":[],"max_in_flight":0,"order":"none","dead_letter":"","filter_headers":[],"ranks":[]`},
		{"/v1/groups/full", `{"topics":["plain","x.>"],"backoff":["0s","1d"],"order":"key","dead_letter":"letters",` +
			`"paused":true,"filter_headers":[{"name":"c","value_base64":"/w=="},{"name":"b","value":""},` +
			`{"name":"a","value":null}]}`,
			`"paused":true,"topics":["plain","x.>"],"ack_wait":"30s","max_deliver":0,"backoff":["0s","24h0m0s"],` +
				`"max_in_flight":0,"order":"key","dead_letter":"letters","filter_headers":[{"name":"a","value":null},` +
				`{"name":"b","value":""},{"name":"c","value_base64":"/w=="}]`},
	} {
		h.Do("PUT", c.path, c.body).Want(200, c.settings)
		got := h.Do("GET", c.path, "").Want(200, c.settings).Body
		h.Do("PUT", c.path, got).Want(200, c.settings)
		h.Do("PATCH", c.path, got).Want(200, c.settings)
		h.Do("PUT", c.path+"-copy", got).Want(200, c.settings)
		if after := h.Do("GET", c.path, "").Body; after != got {
			t.Errorf("%s has become %s", got, after)
		}
	}

	plain := strings.Replace(h.Do("GET", "/v1/topics/compacted", "").Body, `"compact":true`, `"compact":false`, 1)
	h.Do("PATCH", "/v1/topics/compacted", plain).Want(200, `"compact":false,"min_age":"0s","tombstone_age":"0s"`)
	h.Do("PATCH", "/v1/topics/limited", `{"max_age":""}`).Want(200, `"max_age":"0s"`)
	for line, text := range map[string]string{
		`topics/plain {"max_bytes":"much"}`:  "write 1048576, 1.5GiB or 10GB",
		`topics/plain {"max_age":"long"}`:    "write 90m, 168h or 7d",
		`topics/plain {"max_bytes_total":5}`: "per partition",
		`groups/plain {"topics":[null]}`:     "empty value",
		`groups/plain {"backoff":[""]}`:      "empty value",
		`topics/plain {"partitions":[1]}`:    "partitions: ",
		`topics/plain {"retention":"1d"}`:    "it has partitions, max_age",
		`topics/plain {"records":5}`:         "nothing to change",
		`groups/plain {"topics":"plain"}`:    "give an array",
		`groups/plain {"dead_letter":7}`:     "not a string",
		`groups/plain {"order":"key"}`:       "cannot change",
		`groups/plain {"kind":"kafka"}`:      "must be native",
		`groups/plain {"from":"latest"}`:     "no setting",
		`groups/plain {"paused":"tomorrow"}`: "paused cannot be",
	} {
		path, body, _ := strings.Cut(line, " ")
		h.Do("PATCH", "/v1/"+path, body).Want(400, text)
	}

	h.Do("POST", "/v1/tokens", `{"identity":"a","tll":"1m"}`).Want(400, "tll")
}
