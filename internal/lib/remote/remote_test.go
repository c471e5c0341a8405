package remote

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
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
