package serviceproxy

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
)

func TestFreeRange(t *testing.T) {
	var used []podnet.Used
	for _, step := range []struct{ want, thenUsed string }{
		{"10.96.0.0/16", "10.96.0.1/32"},
		{"10.78.0.0/20", "10.78.0.0/20"},
		{"10.78.16.0/20", "10.0.0.0/8"},
		{"172.29.0.0/20", "172.16.0.0/12"},
		{"198.19.0.0/20", "198.18.0.0/15"},
	} {
		got, err := FreeRange(used)
		if err != nil || got.String() != step.want || podnet.CheckServiceRange(got) != nil {
			t.Errorf("beside %v: got %v, %v; want %s", used, got, err, step.want)
		}
		used = append(used, podnet.Used{Prefix: netip.MustParsePrefix(step.thenUsed)})
	}
	if _, err := FreeRange(used); !errors.Is(err, ErrNoRange) {
		t.Errorf("got %v, want ErrNoRange", err)
	}
}
