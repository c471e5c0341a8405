package nodeconfig

import (
	"strconv"
	"strings"
	"testing"
)

func TestBindAddresses(t *testing.T) {
	for name, test := range map[string]struct {
		given     []string
		addresses string
		wildcard  string
	}{
		"none":                 {nil, "", "invalid IP"},
		"two":                  {[]string{"192.0.2.1", "2001:db8::1"}, "192.0.2.1 2001:db8::1", "invalid IP"},
		"one twice":            {[]string{"192.0.2.1", "::ffff:192.0.2.1"}, "192.0.2.1", "invalid IP"},
		"loopback is there":    {[]string{"127.0.0.1", "::1"}, "::1", "invalid IP"},
		"all of IPv4":          {[]string{"0.0.0.0"}, "", "0.0.0.0"},
		"all":                  {[]string{"::", "0.0.0.0"}, "", "::"},
		"all, and one of them": {[]string{"192.0.2.1", "0.0.0.0"}, "", "0.0.0.0"},
	} {
		t.Run(name, func(t *testing.T) {
			addresses, wildcard := Config{BindAddress: test.given}.BindAddresses()
			var texts []string
			for _, a := range addresses {
				texts = append(texts, a.String())
			}
			if got := strings.Join(texts, " "); got != test.addresses || wildcard.String() != test.wildcard {
				t.Errorf("got %q and %v, want %q and %s", got, wildcard, test.addresses, test.wildcard)
			}
		})
	}
}

func TestValidateExternalAccess(t *testing.T) {
	good := Config{BindAddress: []string{"0.0.0.0", "::", "192.0.2.1"}, APINames: []string{"edge.example.com", "*.example.com", "192.0.2.9", "edge"}}
	if errs := good.validateExternalAccess(); len(errs) > 0 {
		t.Error(errs)
	}
	bad := Config{BindAddress: []string{"eth0", "192.0.2.1:6443", "fe80::1%eth0", "224.0.0.1"}, APINames: []string{"Edge", "https://edge", ""}}
	errs := bad.validateExternalAccess()
	if got, want := len(errs), len(bad.BindAddress)+len(bad.APINames); got != want {
		t.Errorf("%d problems, want %d: %v", got, want, errs)
	}
	for i, value := range append(bad.BindAddress, bad.APINames...) {
		if i < len(errs) && !strings.Contains(errs[i].Error(), strconv.Quote(value)) {
			t.Errorf("no %q in %v", value, errs[i])
		}
	}
}
