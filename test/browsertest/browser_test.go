package browsertest

import (
	"context"
	_ "embed"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
)

//go:embed audit.js
var auditScript string

// browser is one tab. Its methods end the test on an error.
type browser struct {
	t   *testing.T
	ctx context.Context
}

// newBrowser starts Chromium. Exceptions and violations of the content security policy fail the test.
func newBrowser(t *testing.T, options ...chromedp.ExecAllocatorOption) *browser {
	program, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("this test needs the Debian package chromium")
	}

	var console sync.WaitGroup
	t.Cleanup(console.Wait)

	options = append(chromedp.DefaultExecAllocatorOptions[:], options...)
	ctx, stop := chromedp.NewExecAllocator(t.Context(), append(options,
		chromedp.ExecPath(program), chromedp.NoSandbox, chromedp.DisableGPU,
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))...)
	t.Cleanup(stop)

	ctx, closeTab := chromedp.NewContext(ctx)
	t.Cleanup(closeTab)

	b := &browser{t, ctx}
	b.do(chromedp.EmulateViewport(1280, 800))
	messages := chromedp.Console(ctx)
	console.Go(func() {
		for m, err := range messages {
			if err == nil && !strings.Contains(m.Text, "Failed to load resource") {
				t.Errorf("console: %s", m.Text)
			}
		}
	})
	return b
}

func (b *browser) must(_ any, err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *browser) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	b.must(nil, chromedp.Do(b.ctx, steps...))
}

func (b *browser) open(url string) { b.do(chromedp.Navigate(url)) }

// load runs a step that leads to another page, and waits for that page.
func (b *browser) load(step chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	b.must(chromedp.RunResponse(b.ctx, step))
}

func click(selector string) chromedp.Action[chromedp.Void] {
	return chromedp.Click(chromedp.CSS(selector))
}

func (b *browser) press(keys string) { b.do(chromedp.KeyEvent(keys)) }

// pressSlash sends one event, as a keyboard does. chromedp.KeyEvent types the slash even if the page prevents that.
func (b *browser) pressSlash() {
	b.must(chromedp.Call(b.ctx, input.DispatchKeyEvent,
		input.DispatchKeyEventParams{Type: input.DispatchKeyEventTypeKeyDown, Key: "/", Text: "/"}))
}

func evaluate[T any](b *browser, script string) T {
	b.t.Helper()
	result, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](script, chromedp.EvalAwaitPromise))
	b.must(nil, err)
	return result
}

// check fails unless an expression is true. It can use the functions of page.js.
func (b *browser) check(expression string) {
	b.t.Helper()
	if !evaluate[bool](b, "(async () => !!("+expression+"))()") {
		b.t.Fatalf("%s is false on: %.1000s", expression, evaluate[string](b, "document.body.innerText"))
	}
}

// await waits until an element contains a text.
func (b *browser) await(selector, text string) {
	b.t.Helper()
	b.check(fmt.Sprintf(`await new Promise(done => {
	const look = () => document.querySelector(%q)?.textContent.includes(%q) && done(true);
	new MutationObserver(look).observe(document, {subtree: true, childList: true});
	setTimeout(done, %d);
	look();
})`, selector, text, (2 * time.Minute).Milliseconds()))
}

// audit checks the page at both widths in both themes, and calls then for each.
func (b *browser) audit(name string, then func(variant string)) {
	b.t.Helper()
	for _, width := range []int64{390, 1280} {
		b.do(chromedp.EmulateViewport(width, 800))
		for _, theme := range []string{"dark", "light"} {
			b.must(chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
				Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: theme}}}))
			variant := fmt.Sprintf("%s-%d-%s", name, width, theme)
			for _, problem := range evaluate[[]string](b, auditScript) {
				b.t.Errorf("%s: %s", variant, problem)
			}
			if then != nil {
				then(variant)
			}
		}
	}
}
