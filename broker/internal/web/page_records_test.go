package web_test

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// follow collects the records of all pages in one direction.
func follow(h *webtest.Client, path, direction string) (records []string) {
	for next := []string{path}; len(next) > 0; {
		page := get(h, next[0]).Want(200).Body
		records = append(records, find(page, `href="(record\?.*?)"`)...)
		next = find(page, `id="`+direction+`" href="(.*?)"`)
	}
	return records
}

func recordPaging(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
	s.Topic("paged", client.TopicSpec{Partitions: 3})
	for part := range slices.Chunk(pagetest.Orders(400), 100) {
		s.Publish("paged", part...)
		time.Sleep(time.Second)
	}

	backward, forward := follow(ops, "topic?name=paged", "older"), follow(ops, "topic?name=paged&offset=0", "newer")
	slices.Reverse(backward)
	if !slices.Equal(backward, forward) || len(forward) != 400 ||
		len(slices.Compact(slices.Sorted(slices.Values(forward)))) != 400 {
		t.Errorf("want each of 400 records once, and one order; got %d and %d", len(backward), len(forward))
	}

	see(t, get(ops, "topic?name=paged"), 200, `"id":3`, `!"id":2`)
	see(t, get(ops, "topic?name=paged&seen=397"), 200, "3 new records")
}

func recordSearch(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
	if got := follow(ops, "topic?name=paged&key=customer-0", "onward"); len(got) != 58 {
		t.Errorf("%d records have the key, want 58", len(got))
	}
	if got := follow(ops, "topic?name=paged&since=-1500ms", "newer"); len(got) != 100 {
		t.Errorf("%d records are that young, want 100", len(got))
	}

	page := see(t, get(ops, "topic?name=orders.eu&offset=8"), 200, `!"id":7`, `"id":8`,
		"waxwing sub --from 8 -n 2 --partition 0 --stop-at-end orders.eu")
	if got := get(ops, find(page, `/(v1/topics.*?)&#39;`)[0]).Want(200).Body; strings.Count(got, "\n") != 2 {
		t.Errorf("the curl command returns %s", got)
	}

	s.Publish("expiring", client.Record{Body: []byte("stays")}, client.Record{Body: []byte("goes"), TTL: time.Second})
	time.Sleep(2 * time.Second)
	see(t, get(ops, "topic?name=expiring"), 200, "stays", "!goes")
	see(t, get(ops, "record?topic=expiring&offset=1"), 404)
}

func hostileRecords(t *testing.T, s *pagetest.Site, ops *webtest.Client) {
	attack := []byte(pagetest.Attack + "\x1b\u202e")
	for i, c := range []struct{ body, want string }{
		{string(attack), `</script>\x1b\u202e`},
		{fmt.Sprintf(`{%q:%[1]q,"n":12345678901234567890,"n":[]}`, pagetest.Attack), `"n": 12345678901234567890 "n": []`},
		{"\x00\xff<b>", "0000 00 ff 3c 62 3e ..<b>"},
		{strings.Repeat("[", 5000) + strings.Repeat("]", 5000), "!JSON"},
		{"[" + strings.Repeat("0,", 5000) + "0]", "!JSON"},
		{strings.Repeat("a", 300_000), "Only the start"},
	} {
		s.Publish("hostile", client.Record{Key: attack, Body: []byte(c.body),
			Headers: client.Headers{{Name: string(attack), Value: attack}}})
		path := fmt.Sprint("record?topic=hostile&offset=", i)
		if page := see(t, get(ops, path), 200, c.want); len(page) > 100e3 {
			t.Errorf("%s has %d bytes", path, len(page))
		}
		if file := get(ops, path+"&as=file"); file.Body != c.body ||
			file.Header.Get("Content-Type") != "application/octet-stream" {
			t.Errorf("download of %s: %v %.100q", path, file.Header, file.Body)
		}
	}

	s.Publish("hostile", client.Record{Key: attack})
	if page := see(t, get(ops, "topic?name=hostile"), 200, "tombstone", "00 ff 3c"); len(page) > 20e3 {
		t.Errorf("the list has %d bytes", len(page))
	}
}

func TestRecordPageLimitsHeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := pagetest.New(t, brokertest.Options{Memory: true})
		s.Publish("many", client.Record{Headers: make(client.Headers, 100_000)})
		if page := get(s.Client("ops"), "record?topic=many&offset=0").Want(200).Body; len(page) > 100e3 ||
			!strings.Contains(page, "99,900 more") {
			t.Errorf("the page has %d bytes, or does not say what it leaves out", len(page))
		}
	})
}

func TestSearchContinuesAfterItsLimit(t *testing.T) {
	suite.Need(t, suite.Full)
	synctest.Test(t, func(t *testing.T) { // so that a slow machine does not reach the time limit of a page
		s := pagetest.New(t, brokertest.Options{Memory: true})
		s.Publish("large", client.Record{Key: []byte("first")})
		s.Publish("large", slices.Repeat([]client.Record{{Body: bytes.Repeat([]byte("a"), 1e6)}}, 70)...)
		ops := s.Client("ops")
		page := see(t, get(ops, "topic?name=large&key=first"), 200, "has not finished", "% of the records", "!No records")
		see(t, get(ops, find(page, `id="onward" href="(.*?)"`)[0]), 200, "0 first client/ops", "The search has finished")

		// A partition without a match does not hide the matches of another.
		if _, err := s.Ops.Topics().Alter(t.Context(), "large", client.TopicSpec{Partitions: 2}); err != nil {
			t.Fatal(err)
		}
		ops.Do("POST", "/v1/topics/large/records", "one needle", "Waxwing-Partition", "1").Want(200)
		page = see(t, get(ops, "topic?name=large&text=needle"), 200, "one needle", "% of the records")
		see(t, get(ops, find(page, `id="onward" href="(.*?)"`)[0]), 200, "No further records found")
	})
}
