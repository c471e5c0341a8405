package holdfastcmd

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func (n *scriptedNode) Downloads(ctx context.Context) (control.Downloads, error) {
	r, err := n.Report(ctx)
	if err != nil {
		return nil, err
	}
	return r.Downloads, nil
}

// A sharedOutput can be written concurrently, as a file can.
type sharedOutput struct {
	mu   sync.Mutex // guards the field below
	text strings.Builder
}

func (o *sharedOutput) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(p)
}

func TestWaitOutlastsADownload(t *testing.T) {
	const line = "Downloading photos:1: 3.0Mi of 2.0Gi at "
	for name, test := range map[string]struct {
		application string
		rate        int64
		fixed       bool
		wantCode    int
		wantLine    bool
	}{
		"bytes arrive":          {application: "shop", rate: 1024, wantLine: true},
		"stalled":               {application: "shop", wantCode: exitTimeout, wantLine: true},
		"an explicit timeout":   {application: "shop", rate: 1024, fixed: true, wantCode: exitTimeout, wantLine: true},
		"another application's": {application: "wiki", rate: 1024, wantCode: exitTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				downloading := &control.Report{
					Applications: []control.Application{{Name: "shop", State: "Checking", Pending: true}},
					Downloads: control.Downloads{{
						Image: "photos:1", Applications: []string{test.application}, Bytes: 3 << 20, TotalBytes: 2 << 30, BytesPerSecond: test.rate,
					}},
				}
				good := &control.Report{Applications: []control.Application{{Name: "shop", State: "Good"}}}
				node := &scriptedNode{began: time.Now(), states: []*control.Report{downloading, downloading, good}}

				var out sharedOutput
				w := &waiter{node: node, names: []string{"app/shop"}, progress: &out, fixedTimeout: test.fixed}
				_, err := w.wait(t.Context(), time.Minute)
				if got := exitCode(err); got != test.wantCode {
					t.Errorf("got exit code %d (%v), want %d", got, err, test.wantCode)
				}
				if got := out.text.String(); strings.Contains(got, line) != test.wantLine {
					t.Errorf("got the progress %q; want the line %q: %t", got, line, test.wantLine)
				}
			})
		})
	}
}
