package cleaner

import "testing"

func TestPercentIn(t *testing.T) {
	const none = -1
	for p, want := range map[Progress]int{
		{Step: "zeroing", Total: 5}:          0,
		{Step: "zeroing", Done: 2, Total: 5}: 40,
		{Step: "zeroing", Done: 5, Total: 5}: 100,
		{Step: "removing files", Done: 7}:    none,
		{Step: "running /opt/100%/wipe"}:     none,
	} {
		if got, ok := PercentIn(p.String()); ok != (want != none) || (ok && got != want) {
			t.Errorf("%s: got %d, %t, want %d", p, got, ok, want)
		}
	}
}
