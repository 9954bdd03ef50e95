package web_test

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// listedPositions returns partition/offset of the records that a page links to, sorted.
func listedPositions(page string) (positions []string) {
	for _, link := range find(page, `href="record\?(.*?)"`) {
		query, _ := url.ParseQuery(link)
		positions = append(positions, query.Get("partition")+"/"+query.Get("offset"))
	}
	return slices.Sorted(slices.Values(positions))
}

// readPositions returns the same for the lines of reads.
func readPositions(h *webtest.Client, paths ...string) (positions []string) {
	for _, path := range paths {
		for _, place := range find(get(h, path).Want(200).Body, `"partition":(\d+,"offset":\d+)`) {
			positions = append(positions, strings.Replace(place, `,"offset":`, "/", 1))
		}
	}
	return slices.Sorted(slices.Values(positions))
}

func TestSearchCoversAllPartitions(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := pagetest.New(t, brokertest.Options{Memory: true})
		ops := s.Client("ops")
		s.Topic("wide", client.TopicSpec{Partitions: 7})

		// The topic grows between the rounds, so the records of a key are in different partitions.
		var times []string
		for round := range 3 {
			for i := range 20 {
				s.Publish("wide", client.Record{Key: fmt.Append(nil, "order-", i),
					Headers: client.Headers{{Name: "round", Value: fmt.Append(nil, round)}},
					Body:    fmt.Appendf(nil, `{"name": "M\u00fcller's", "n": %d}`, i)})
			}

			times = append(times, time.Now().UTC().Format(time.RFC3339Nano))
			time.Sleep(time.Minute)
			more := client.TopicSpec{Partitions: uint32(50 + 50*round)}
			clienttest.Check(t, clienttest.ErrOf(s.Ops.Topics().Alter(t.Context(), "wide", more)))
		}

		for query, want := range map[string]int{
			"key=order-17":                            3,
			"key=order-17&header=round:+1":            1,
			"header=round=2&text=Müller's":            20,
			`text="n":3}`:                             3,
			"key=order-3&until=" + times[1]:           2,
			"text=Müller&until=" + times[0]:           20,
			"text=Müller&since=-150s&until=-90s":      20,
			"key=order-17&text=Meier":                 0,
			"header=round&until=1999-12-31T00:00:00Z": 0,
		} {
			values, _ := url.ParseQuery(query)
			page := see(t, get(ops, "topic?name=wide&"+values.Encode()), 200, "The search has finished")
			listed := listedPositions(page)
			if len(listed) != want {
				t.Errorf("%s: the page lists %d records, want %d", query, len(listed), want)
			}

			read := readPositions(ops, "v1/topics/wide/records?"+strings.Replace(values.Encode(), "since=", "from=", 1))
			copied := readPositions(ops, find(page, `/(v1/topics.*?)&#39;`)...)
			if !slices.Equal(read, listed) || !slices.Equal(copied, listed) {
				t.Errorf("%s: the page lists %v, the API %v, and the page's command %v", query, listed, read, copied)
			}
		}

		// The latest 50 end in the middle of a round, whose records all have the same time.
		page := get(ops, "topic?name=wide").Want(200).Body
		if copied := readPositions(ops, find(page, `/(v1/topics.*?)&#39;`)...); !slices.Equal(copied, listedPositions(page)) {
			t.Errorf("the command reads %v, and the page lists %v", copied, listedPositions(page))
		}
	})
}

func TestDisplayedValuesCanBeSearchedFor(t *testing.T) {
	suite.Need(t, suite.Check)
	synctest.Test(t, func(t *testing.T) {
		s := pagetest.New(t, brokertest.Options{Memory: true})
		ops := s.Client("ops")
		s.Publish("orders.eu", pagetest.Orders(1300)...)
		s.Publish("orders.eu", client.Record{Key: []byte("a\x00\u202e'"), Body: []byte("binary key")})
		s.Publish("orders.eu", client.Record{Key: []byte(`CORP\tom's `)})

		for query, want := range map[string]string{
			"offset=1,264":                          `"id":1264`,
			"offset=0 / 1264":                       `"id":1264`,
			`key=a\x00\u202e'`:                      `--record-key 'a\x00\u202e'"'"''`,
			`key=CORP\tom's `:                       `--record-key 'CORP\tom'"'"'s '`,
			`text=…"id": 1264,`:                     `"id":1264`,
			"header=content-type: application/json": `"id":1299`,
			"since=00:00:00.000":                    `"id":0`,
		} {
			field, value, _ := strings.Cut(query, "=")
			see(t, get(ops, "topic?name=orders.eu&"+field+"="+url.QueryEscape(value)), 200, want)
		}
	})
}
