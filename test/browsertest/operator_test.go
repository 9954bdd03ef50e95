package browsertest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/internal/tick"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
)

const (
	payments = "shop.checkout.payments.authorizations.eu-west"
	orderID  = "3f2b8c1e-9d4a-4b7e-a1c6-5e8f0d2b7a94"
)

// operator works over a slow link, at the URL of the web UI.
type operator struct {
	*browser
	site *pagetest.Site
	link *slowLink
	url  string
}

func TestOperatorCanTrustTheScreen(t *testing.T) {
	for name, connect := range map[string]func(*testing.T, *pagetest.Site, *slowLink) (*browser, string){
		"proxy": func(t *testing.T, s *pagetest.Site, link *slowLink) (*browser, string) {
			return newBrowser(t), s.Proxy("ops", link.address).URL()
		},
		"client certificate": func(t *testing.T, s *pagetest.Site, link *slowLink) (*browser, string) {
			return newBrowserWithCertificate(t, s, "ops"), "https://" + link.address + "/"
		},
	} {
		t.Run(name, func(t *testing.T) {
			o := operator{site: pagetest.New(t, brokertest.Options{})}
			o.link = newSlowLink(t, o.site.Leader().HTTPSAddr())
			o.browser, o.url = connect(t, o.site, o.link)

			o.site.Topic(payments, client.TopicSpec{Partitions: 100})
			o.site.Group("billing", payments, "")
			o.publishByDoubleClick()
			o.findAndSetAside()
			o.pauseAndResetByDoubleClick()
			o.applyByDoubleClick()
			o.seeThatFiguresAreStale()
		})
	}
}

func (o operator) fill(selector, text string) { o.do(chromedp.SendKeys(chromedp.CSS(selector), text)) }

// doubleClick clicks twice at the place of an element, whatever is there the second time, and waits for a message.
func (o operator) doubleClick(selector, message string) {
	o.t.Helper()
	at := evaluate[[2]float64](o.browser, fmt.Sprintf(`(e => {
		e.scrollIntoView({block: "center"});
		const box = e.getBoundingClientRect();
		return [box.x + box.width / 2, box.y + box.height / 2];
	})(document.querySelector(%q))`, selector))

	o.load(chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
		if err := chromedp.Do(ctx, chromedp.MouseClickXY(at[0], at[1])); err != nil {
			return err
		}
		time.Sleep(80 * time.Millisecond) // between a person's two clicks
		return chromedp.Do(ctx, chromedp.MouseClickXY(at[0], at[1], chromedp.ClickCount(2)))
	}))
	o.await("main > .notice", message)
}

// wantUncut checks that the first element with a text shows all of it.
func (o operator) wantUncut(selector, text string) {
	o.t.Helper()
	o.check(fmt.Sprintf(`(e => e.scrollWidth <= e.clientWidth)(all(%q).find(e => e.textContent.includes(%q)))`, selector,
		text))
}

func (o operator) publishByDoubleClick() {
	o.open(o.url + "publish?topic=" + payments)
	o.fill("[name=body]", `{"name": "M\u00fcller"}`)
	o.fill("[name=key]", orderID)
	o.fill("[name=header_name]", "Content-Type")
	o.fill("[name=header_value]", "a/b; charset=x")
	o.doubleClick("button.primary", "Published")
	o.check(`all(".records .row").length === 1`)
	o.wantUncut(".records td", orderID)

	o.open(o.url + "topics")
	o.wantUncut("#list td", payments)
}

func (o operator) findAndSetAside() {
	traceback := "Traceback (most recent call last):\n" + strings.Repeat("  File \"tasks.py\", line 17, in charge\n", 8) +
		"KeyError: 'iban'"
	failed := make(chan struct{}, 1)
	stop := tick.Start(o.t.Context(), func(ctx context.Context) {
		_ = o.site.Ops.Consume(ctx, "billing", client.ConsumeOptions{}, func(context.Context, *client.Delivery) error {
			tick.Wake(failed)
			return errors.New(traceback)
		})
	})
	<-failed
	stop()

	o.open(o.url + "topic?name=" + payments)
	o.fill("[name=header]", "Content-Type: a/b; charset=x")
	o.load(chromedp.SendKeys(chromedp.CSS("[name=text]"), "Müller"+kb.Enter))
	o.await(".foot", "The search has finished")
	o.audit("search", nil)

	o.do(click(".records .row"))
	o.await("#panel .state", "KeyError: 'iban'")
	o.check(`location.pathname.endsWith("/record") && $("#panel .state").textContent.includes("retrying")`)
	o.audit("retrying record", nil)

	o.doubleClick("[value=set-aside]", "Set aside")
	o.await(".state", "dead")
}

func (o operator) pauseAndResetByDoubleClick() {
	o.open(o.url + "group?name=billing")
	o.doubleClick("[name=paused]", "is paused")
	o.check(`await update() && $("[name=paused]").textContent === "Resume"`)

	o.open(o.url + "reset?group=billing")
	o.load(chromedp.SendKeys(chromedp.CSS("[name=to]"), "earliest"+kb.Enter))
	o.doubleClick(".actions button", "was reset")
}

func (o operator) applyByDoubleClick() {
	o.open(o.url + "draft")
	o.check(`$("textarea").value = $("textarea").value.replace("[publish]", "[publish, admin]")`)
	o.load(click("#check"))
	o.await("#changes", "client/shop")
	o.doubleClick("[name=apply]", "was applied")
	o.check(`$("main h2").textContent === "Version 2"`)
}

func (o operator) seeThatFiguresAreStale() {
	o.open(o.url + "groups")
	o.check(`$(".row").focus() ?? true`)
	o.site.Group("audit", payments, "") // It would take the place of the row that has the focus.
	o.await("#status", "Not updated while")

	o.open(o.url)
	o.link.frozen.Lock()
	o.await("#status", "no response for")
	o.check(`document.body.classList.contains("stale") && performance.now() < 30000`) // before the request's timeout
	o.link.frozen.Unlock()
	o.check(`await update() && !document.body.classList.contains("stale")`)
}
