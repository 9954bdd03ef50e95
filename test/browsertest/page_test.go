package browsertest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/kafkatest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
)

// TestInChromium uses the page through the proxy, as a person would.
func TestInChromium(t *testing.T) {
	b := newBrowser(t)
	s := pagetest.New(t, brokertest.Options{})
	s.Publish("orders.eu", append(pagetest.Orders(3), hostile())...)
	s.Group("billing", "orders.eu", "")
	s.Reject("billing", pagetest.Attack)
	p := s.Proxy("ops")
	b.open(p.OneTimeURL())
	b.audit("overview", nil)
	findDeadJob(b)
	sortGroups(b, s)
	findTopicByKeyboard(b, s)
	readRecords(b, s)
	watchKafkaGroup(b, s, p.URL())
	useForms(b, p.URL())
	removeTopic(b, p.URL())
	changePolicy(b)
	comeFromAnotherPort(b, p.URL())
	replayWithoutScript(b, p.URL())
}

func hostile() client.Record {
	attack := []byte(pagetest.Attack + "\u202e" + strings.Repeat("W", 200))
	return client.Record{Key: attack, Body: attack, Headers: client.Headers{{Name: pagetest.Attack, Value: attack}}}
}

// findDeadJob gets from the overview to the body and the reason of a dead job with two clicks.
func findDeadJob(b *browser) {
	b.load(click("#trouble .row[href$='#dead']"))
	b.do(click("#dead .row"))
	b.await("#panel .json", `"id": 0`)
	b.await("#panel", pagetest.Attack)
	b.audit("dead job", nil)
}

// sortGroups checks that the order outlasts an update and a search.
func sortGroups(b *browser, s *pagetest.Site) {
	s.Group("archiving", "invoices.>", "")
	b.load(click("nav [href=groups]"))
	b.check(`$(".row").textContent === "archiving"`)

	b.load(click("th [href$=dead]"))
	b.check(`await update() && $(".row").textContent === "billing"`)
	b.load(chromedp.SendKeys(chromedp.CSS("#search"), "ing"+kb.Enter))
	b.check(`$(".row").textContent === "billing"`)
	b.audit("groups", nil)

	b.load(click("[aria-sort=descending] a"))
	b.check(`$(".row").textContent === "archiving"`)
}

func findTopicByKeyboard(b *browser, s *pagetest.Site) {
	b.press("?")
	b.check(`$("#keys").checkVisibility()`)
	b.load(chromedp.KeyEvent("2"))
	b.pressSlash()
	b.load(chromedp.KeyEvent("ord" + kb.Enter))
	b.press("j")
	s.Topic("orders.asia", client.TopicSpec{}) // it would take the place of the row that has the focus
	b.check(`await update() && document.activeElement.textContent === "orders.eu"`)
	b.pressSlash()
	b.check(`await update() && all(".row").length === 2 && document.activeElement.value === "ord"`)
	b.load(chromedp.KeyEvent(kb.Escape + "jj" + kb.Enter))
}

func readRecords(b *browser, s *pagetest.Site) {
	b.press("j" + kb.Enter)
	b.await("#panel .body", pagetest.Attack)
	b.audit("hostile record", nil)
	b.press("j")
	b.await("#panel .json", `"id": 2`)
	b.audit("record", nil)
	s.Publish("orders.eu", pagetest.Orders(2)...)
	b.await("#new", "2 new records")
	b.press(kb.Escape)
	b.check(`all(".row").length === 4 && document.activeElement.textContent === "2" && !panel.checkVisibility()`)
	b.load(click("#new a"))
	b.check(`all(".row").length === 6`)
}

func useForms(b *browser, url string) {
	fill := func(name, text string) { b.do(chromedp.SendKeys(chromedp.CSS("[name="+name+"]"), text)) }
	b.open(url + "topics")
	b.audit("topics", nil)
	b.load(click("[href=new-topic]"))
	fill("name", "refunds")
	fill("max_age", "soon")
	b.load(click("button.primary"))
	b.audit("new topic", nil)
	b.check(`$(".notice") && ($("[name=max_age]").value = "7d")`)
	b.load(click("button.primary"))
	b.load(click("[href^=publish]"))
	fill("body", "money back")
	b.audit("publish", nil)
	b.load(click("button.primary"))
	b.load(chromedp.SendKeys(chromedp.CSS("[name=text]"), "back"+kb.Enter))
	b.check(`$(".records").textContent.includes("money back")`)

	b.open(url + "topic?name=orders.eu")
	b.load(click("#groups a"))
	b.load(click("[name=paused]"))
	b.await("#facts", "paused")
	b.load(click("[href^=reset]"))
	b.load(chromedp.SendKeys(chromedp.CSS("[name=to]"), "latest"+kb.Enter))
	b.audit("reset", nil)
	b.load(click("button.danger"))
	b.check(`$("#facts dd").textContent === "0"`)
}

func removeTopic(b *browser, url string) {
	b.open(url + "topic?name=refunds")
	b.load(click("[href*='op=remove']"))
	b.await("form.confirm", "Records to delete: 1.")
	b.audit("remove a topic", nil)

	b.load(chromedp.SendKeys(chromedp.CSS("[name=name]"), "refunds"+kb.Enter))
	b.check(`!$("#list").textContent.includes("refunds")`)
}

func changePolicy(b *browser) {
	b.load(chromedp.KeyEvent("5"))
	b.load(click("[href=draft]"))
	b.check(`$("textarea").value = $("textarea").value.replace("consume, manage]", "manage, consume]")`)
	b.load(click("#check"))
	b.load(chromedp.SendKeys(chromedp.CSS("[name=resource]"), "a"+kb.Enter)) // Enter asks, and does not apply
	b.check(`$("#answer").textContent.includes("manage, consume]")`)
	b.do(click("[href='#L5']"))
	b.check(`getSelection().toString().trim() === "- {verbs: [observe, admin]}"`)
	b.audit("draft", nil)
	b.load(click("[name=apply]"))
	b.check(`$("main h2").textContent === "Version 2"`)
}

func comeFromAnotherPort(b *browser, url string) {
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `<!doctype html><form method="post" action="%sdraft"><button>Win</button></form>`, url)
	}))
	defer other.Close()
	b.open(other.URL)
	b.load(click("button"))
	b.check(`document.body.innerText.includes("other sites may not use this proxy")`)
}

// watchKafkaGroup sees a member with a hostile name appear without a reload.
func watchKafkaGroup(b *browser, s *pagetest.Site, url string) {
	s.Topic("parcels", client.TopicSpec{Partitions: 3})
	k := kafkatest.Dial(b.t, s.Leader(), "ops")
	kafkatest.Do[kmsg.Response](k, kafkatest.StaticJoin("shipping", "pod-1", "parcels"))
	b.open(url + "group?name=shipping")
	b.await("#facts", "uniform")
	b.await("#members", "parcels/0-2")

	kafkatest.Do[kmsg.Response](k, kafkatest.StaticJoin("shipping", string(hostile().Key[:200]), "parcels"))
	b.check(`await update()`)
	b.await("#members", pagetest.Attack)
	b.audit("Kafka group", nil)
}

func replayWithoutScript(b *browser, url string) {
	b.must(chromedp.Call(b.ctx, emulation.SetScriptExecutionDisabled,
		emulation.SetScriptExecutionDisabledParams{Value: true}))
	b.open(url + "group?name=billing")
	b.audit("group", nil)
	b.load(click("#dead .row"))
	b.load(click("[href$=replay]"))
	b.load(click("button.primary"))
	b.check(`typeof update === "undefined" && document.body.innerText.includes("Replayed 1 record.")`)
}
