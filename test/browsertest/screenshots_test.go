package browsertest

import (
	"flag"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
)

var folder = flag.String("screenshots", "", "save screenshots of every page in this folder")

// TestScreenshots shows every page without data, with some, and with 10,000 topics. It is for people to look at.
func TestScreenshots(t *testing.T) {
	if *folder == "" {
		t.Skip("run it with -screenshots FOLDER")
	}
	b := newBrowser(t)
	b.must(nil, os.MkdirAll(*folder, 0o755))
	s := pagetest.New(t, brokertest.Options{Nodes: 3})
	url := s.Proxy("ops").URL()
	b.visit(url, "empty-overview", "", "empty-topics", "topics", "empty-groups", "groups")
	s.Topic("orders.eu", client.TopicSpec{Partitions: 3, MaxAge: 7 * 24 * time.Hour})
	s.Group("billing", "orders.>", "billing.dead")
	b.visit(url, "empty-topic", "topic?name=orders.eu", "empty-group", "group?name=billing")

	startTraffic(b, s)
	b.visit(url, "topics", "topics", "groups", "groups", "group", "group?name=billing", "clients", "clients",
		"confirm", "confirm?group=billing&op=purge", "hex", "record?topic=uploads&offset=0",
		"policy", "policy?identity=spiffe://test.example/client/billing&verb=subscribe&resource=orders.secret",
		"topic", "topic?name=orders.eu", "new-topic", "new-topic", "publish", "publish?topic=orders.eu",
		"reset", "reset?group=billing")
	for name, path := range map[string]string{"record": "topic?name=orders.eu", "hostile": "topic?name=uploads",
		"dead-letter": "group?name=billing"} {
		b.open(url + path)
		b.do(click(".row[data-panel]"))
		b.await("#panel", "Publisher")
		b.save(name)
	}
	b.open(url + "draft")
	b.check(`$("textarea").value = $("textarea").value.replace("secret", "us")`)
	b.load(click("#check"))
	b.save("draft")
	b.visit(s.Proxy("billing").URL(), "denied", "topic?name=orders.secret", "denied-overview", "")
	b.visit(url, "overview", "")

	s.ManyTopics(10_000)
	s.Group("telemetry", "devices.>", "")
	s.ManyGroups(5_000)
	b.visit(url, "many-groups", "groups?sort=-dead")
	s.Stop("n3")
	b.visit(url, "many-topics", "topics", "many-group", "group?name=telemetry", "many-overview", "")
}

func startTraffic(b *browser, s *pagetest.Site) {
	s.Topic("customers", client.TopicSpec{Compact: true})
	s.Publish("uploads", client.Record{Body: []byte("\x89PNG\r\n\x1a\n\x00\x00\x00\rIHDR\x00\x00\x01")},
		client.Record{Key: []byte("logo")}, hostile())
	s.Publish("orders.eu", pagetest.Orders(100)...)
	s.Group("shipping", "orders.eu", "")
	s.Group("scanner", "uploads", "")
	s.Reject("billing", "card declined", "unknown currency XTS", "the tax service did not answer within 30 s")
	ctx, shop := b.t.Context(), s.Native("shop")
	b.must(s.Native("billing").OpenConsumer(ctx, "billing", client.ConsumeOptions{Window: 64}))
	var traffic sync.WaitGroup
	b.t.Cleanup(traffic.Wait)

	traffic.Go(func() {
		for range tick.Every(ctx, time.Second) {
			for i, r := range pagetest.Orders(rand.N(200)) {
				shop.PublishAsync(ctx, []string{"orders.eu", "orders.us", "orders.eu", "orders.asia"}[i%4], r)
			}
		}
	})
}

// visit takes names and paths in turn.
func (b *browser) visit(url string, pages ...string) {
	for ; len(pages) > 0; pages = pages[2:] {
		b.open(url + pages[1])
		b.save(pages[0])
	}
}

func (b *browser) save(name string) {
	b.audit(name, func(variant string) {
		image, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
		b.must(nil, err)
		b.must(nil, os.WriteFile(filepath.Join(*folder, variant+".png"), image, 0o644))
	})
}
