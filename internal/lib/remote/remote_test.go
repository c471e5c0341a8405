package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

func TestDelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // Its clock starts on 1 January 2000.
		failure := errors.New("busy")
		for header, want := range map[string][2]float64{
			"":                              {2, 4},
			"soon":                          {2, 4},
			"-5":                            {2, 4},
			"1":                             {2, 4},
			"100":                           {100, 125},
			"4000000000":                    {3600, 4500},
			"Sat, 01 Jan 2000 00:02:00 GMT": {120, 150},
			"Fri, 31 Dec 1999 00:00:00 GMT": {2, 4},
		} {
			err := fmt.Errorf("call: %w", RetryAfter(failure, header))
			if got := Delay(err, 3, time.Second, time.Minute).Seconds(); got < want[0] || got > want[1] || !errors.Is(err, failure) {
				t.Errorf("%q: got %v s, want within %v", header, got, want)
			}
		}
	})
}

// A slowServer sends ten bytes, each after a pause.
type slowServer time.Duration

func (pause slowServer) RoundTrip(req *http.Request) (*http.Response, error) {
	body, w := io.Pipe()
	context.AfterFunc(req.Context(), func() { w.CloseWithError(context.Canceled) })
	go func() {
		for range 10 {
			if !retry.Sleep(req.Context(), time.Duration(pause)) {
				return
			}
			fmt.Fprint(w, "x")
		}
		w.CloseWithError(io.EOF)
	}()
	return &http.Response{StatusCode: http.StatusOK, Body: body}, nil
}

func TestDownloadNeedsOnlyProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for pause, want := range map[time.Duration]string{time.Minute: "<nil>", time.Hour: "the server has sent nothing for 2m0s"} {
			req, _ := http.NewRequest(http.MethodGet, "http://example.invalid", nil)
			err := Download(&http.Client{Transport: slowServer(pause)}, req, func(body io.Reader) error {
				_, err := io.ReadAll(body)
				return err
			})
			if fmt.Sprint(err) != want {
				t.Errorf("a byte every %v: got %v, want %s", pause, err, want)
			}
		}
	})
}

func TestGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var gate Gate
		calls := map[string]int{}
		for range 15 {
			for _, header := range []string{"", "600"} {
				if gate.Do(header, func() error { calls[header]++; return RetryAfter(io.EOF, header) }) == nil {
					t.Error("the error is lost")
				}
			}
			time.Sleep(time.Minute)
		}
		if calls[""] != 15 || calls["600"] != 2 {
			t.Errorf("got the calls %v", calls)
		}
	})
}

func TestWatch(t *testing.T) {
	for name, tc := range map[string]struct {
		perPoll   uint64
		err, want error
	}{
		"a slow link":               {perPoll: 500},
		"only housekeeping":         {perPoll: 50, want: errStalled},
		"a kernel without counters": {err: errors.ErrUnsupported},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			var n uint64
			if err := Watch(ctx, func() (uint64, error) { n += tc.perPoll; return n, tc.err }); !errors.Is(err, tc.want) {
				t.Errorf("%s: got %v, want %v", name, err, tc.want)
			}
		})
	}
}
