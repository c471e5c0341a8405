package discoverer

import (
	"testing"
	"time"
)

func TestPacer(t *testing.T) {
	const ms = time.Millisecond
	var p pacer
	for i, step := range []struct{ rest, took, want time.Duration }{
		{time.Hour, 40 * ms, 0}, // a rest pays for the first scans, however long it was
		{0, 40 * ms, 0},
		{0, 40 * ms, 20 * ms},
		{0, 40 * ms, 40 * ms}, // then each scan has its pause
		{30 * ms, 40 * ms, 10 * ms},
		{0, time.Second, maxScanDelay},
		{40 * ms, 40 * ms, 0},
	} {
		if got := p.pause(step.rest, step.took); got != step.want {
			t.Errorf("scan %d: pause of %v, want %v", i, got, step.want)
		}
	}
}
