package dashboard

import (
	"testing"

	"k8s.io/apimachinery/pkg/util/sets"
)

func TestBrowserURL(t *testing.T) {
	for address, want := range map[string]string{
		"192.0.2.1:8080":    "http://192.0.2.1:8080",
		"[2001:db8::1]:443": "https://[2001:db8::1]:443",
		"192.0.2.1:5432":    "",
		"192.0.2.1:514/udp": "",
		"10.96.0.5:80":      "",
		"db.default.svc":    "",
	} {
		if got := browserURL(address, sets.New("10.96.0.5")); got != want {
			t.Errorf("%s: got %q, want %q", address, got, want)
		}
	}
}
