package clients

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/test/harness/poll"
)

// sourcesCheck judges the nodes that have sent records to a reader. They are sorted.
type sourcesCheck func(nodes []string) bool

func only(want ...string) sourcesCheck {
	return func(nodes []string) bool { return slices.Equal(nodes, want) }
}

func without(node string) sourcesCheck {
	return func(nodes []string) bool { return len(nodes) > 0 && !slices.Contains(nodes, node) }
}

func single(nodes []string) bool { return len(nodes) == 1 }

// probesInARow tells a reader that stays at a node from one that passes by.
const probesInARow = 5

// awaitSources waits until each reader gets its records from the right nodes. A node counts its deliveries for all
// clients together, so only one reader gets records at a time.
func (a *audience) awaitSources(readers []*reader, right sourcesCheck) {
	a.Helper()
	began := time.Now()
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: a.cluster.TLS(nativeName)}, Timeout: poll.Timeout}
	defer web.CloseIdleConnections()

	// After this, no earlier record is on its way to anybody.
	for _, r := range a.readers() {
		a.probe(r)
	}

	for _, r := range readers {
		var nodes []string
		poll.Until(a, "the reader of "+r.topic+" to use the right nodes", 5*pace, readerPatience, func() error {
			before := a.deliveries(web)
			for range probesInARow {
				a.probe(r)
			}
			after := a.deliveries(web)

			nodes = slices.DeleteFunc(slices.Clone(a.cluster.IDs), func(id string) bool { return after[id] == before[id] })
			if !right(nodes) {
				return fmt.Errorf("it reads from %v, and %s leads", nodes, a.cluster.Leader())
			}
			return nil
		})
		a.Logf("%s is read from %v after %v", r.topic, nodes, time.Since(began).Round(time.Second/10))
	}
}

// probe writes one record to each partition of a reader, and waits until it has them.
func (a *audience) probe(r *reader) {
	a.Helper()
	serial := a.serial.Add(1)
	for partition := range int32(readerPartitions) {
		r.publish(r.topic, partition, plain(int(serial)))
	}

	poll.Until(a, "new records to be read", pace, readerPatience, func() error { return r.behind(serial) })
}

// deliveries returns how many records each node has sent to clients.
func (a *audience) deliveries(web *http.Client) map[string]float64 {
	counts := map[string]float64{}
	for _, id := range a.cluster.IDs {
		poll.Until(a, "the metrics of "+id, 5*pace, poll.Timeout, func() (err error) {
			counts[id], err = scrapeDeliveries(web, a.cluster.Address(id).HTTPS)
			return err
		})
	}

	return counts
}

func scrapeDeliveries(web *http.Client, address string) (count float64, err error) {
	const metric = "waxwing_delivered_records_total"
	answer, err := web.Get("https://" + address + "/metrics")
	if err != nil {
		return 0, err
	}
	defer answer.Body.Close()

	page, err := io.ReadAll(answer.Body)
	if err != nil {
		return 0, err
	}

	_, value, found := strings.Cut(string(page), "\n"+metric+" ")
	if !found {
		return 0, fmt.Errorf("the answer %s has no %s", answer.Status, metric)
	}

	_, err = fmt.Sscan(value, &count)
	return count, err
}
