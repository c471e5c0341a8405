// Package browser drives headless Chromium in tests.
package browser

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A Tab is the one tab of a browser. Its methods fail the test on an error.
type Tab struct {
	ctx context.Context //nolint:containedctx // chromedp's handle of a tab
}

// Start starts a browser for the duration of the test. A script error or a violation of a page's
// content security policy fails the test.
func Start(t testing.TB) *Tab {
	t.Helper()
	testenv.Need(t, "chromium")
	program, _ := exec.LookPath("chromium")
	options := append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(program), chromedp.DisableGPU, chromedp.WSURLReadTimeout(2*time.Minute),
		chromedp.Flag("disable-component-update", true), chromedp.Flag("no-sandbox", os.Geteuid() == 0),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"))
	allocator, stopBrowser := chromedp.NewExecAllocator(context.WithoutCancel(t.Context()), options...)
	ctx, closeTab := chromedp.NewContext(allocator)
	var console sync.WaitGroup
	t.Cleanup(func() {
		closeTab()
		stopBrowser()
		console.Wait()
	})
	messages := chromedp.Console(ctx)
	console.Go(func() {
		for m, err := range messages {
			if err != nil {
				return
			}
			if m.Exception != nil || m.Source == "security" {
				t.Errorf("browser console: %s", m.Text)
			}
		}
	})
	tab := &Tab{ctx}
	tab.Emulate(t, Desktop, false)
	return tab
}

func (b *Tab) do(t testing.TB, steps ...chromedp.Action[chromedp.Void]) {
	t.Helper()
	if err := chromedp.Do(b.ctx, steps...); err != nil {
		t.Fatal(err)
	}
}

// Widths of screens, in CSS pixels.
const (
	Desktop = 1280
	Phone   = 390
)

// Emulate sets the screen's width and colour scheme.
func (b *Tab) Emulate(t testing.TB, width int64, dark bool) {
	t.Helper()
	b.do(t, chromedp.EmulateViewport(width, 800))
	scheme := &emulation.MediaFeature{Name: "prefers-color-scheme", Value: "light"}
	if dark {
		scheme.Value = "dark"
	}
	if _, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{scheme}}); err != nil {
		t.Fatal(err)
	}
}

// Open loads a URL, with its scripts and style sheets. It retries, because Chromium aborts its requests whenever
// the host's network changes, as it does at the start of each pod.
func (b *Tab) Open(t testing.TB, url string) {
	t.Helper()
	testkit.Eventually(t, "the browser loads "+url, func() error {
		if err := chromedp.Do(b.ctx, chromedp.Navigate(url)); err != nil {
			return err
		}
		failed := Eval[[]string](t, b, `performance.getEntriesByType("resource")
			.filter((r) => /\.(css|js)$/.test(r.name) && r.responseStatus === 0).map((r) => r.name)`)
		if len(failed) > 0 {
			return fmt.Errorf("no response for %q", failed)
		}
		return nil
	})
}

// Press sends key presses to the focused element.
func (b *Tab) Press(t testing.TB, keys string) {
	t.Helper()
	b.do(t, chromedp.KeyEvent(keys))
}

// Eval returns the value of a JavaScript expression, after waiting for it if it is a promise.
func Eval[T any](t testing.TB, b *Tab, expression string) T {
	t.Helper()
	value, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
	if err != nil {
		t.Fatalf("%s: %v", expression, err)
	}
	return value
}

// Text returns the page's visible text, with one space between words.
func (b *Tab) Text(t testing.TB) string {
	t.Helper()
	return strings.Join(strings.Fields(Eval[string](t, b, "document.body.innerText")), " ")
}

// Shows waits until the page has all of the texts.
func (b *Tab) Shows(t testing.TB, texts ...string) {
	t.Helper()
	err := testkit.Poll(4*time.Minute, func() error {
		page := b.Text(t)
		for _, text := range texts {
			if !strings.Contains(page, text) {
				return fmt.Errorf("no %q in: %s", text, page)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Screenshot saves the whole page among the test's artifacts, which "go test -artifacts" retains.
func (b *Tab) Screenshot(t testing.TB, name string) {
	t.Helper()
	image, err := chromedp.Run(b.ctx, chromedp.FullScreenshot(100))
	if err == nil {
		err = os.WriteFile(filepath.Join(t.ArtifactDir(), name+".png"), image, 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
}
