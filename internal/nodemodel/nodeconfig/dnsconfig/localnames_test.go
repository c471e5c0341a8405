package dnsconfig

import "testing"

func TestLocalName(t *testing.T) {
	s := Settings{
		Hosts:        map[string]Addresses{"NAS.home.arpa": {"192.0.2.1"}},
		Rewrites:     map[string]string{"*.example.com": "traefik.kube-system"},
		ForwardZones: map[string]Addresses{"corp.example": {"192.0.2.53"}, ".": {"192.0.2.54"}},
	}
	for host, want := range map[string]string{
		"charts":                     "",
		"charts.shop":                "",
		"charts.example.dev":         "",
		"charts.shop.svc":            "charts.shop.svc.cluster.local.",
		"NAS.home.arpa":              "nas.home.arpa.",
		"charts.a.svc.cluster.local": "charts.a.svc.cluster.local.",
		"nas.home.arpa.":             "nas.home.arpa.",
		"a.example.com.":             "a.example.com.",
		"a.b.example.com.":           "",
		"a.b.corp.example.":          "a.b.corp.example.",
		"charts.example.org.":        "",
		"192.0.2.1":                  "",
	} {
		if got := s.LocalName(host); got != want {
			t.Errorf("%s: got %q, want %q", host, got, want)
		}
	}
}

func TestWithDefaultHost(t *testing.T) {
	s := Settings{
		Hosts:        map[string]Addresses{"NAS": {"192.0.2.1"}},
		Rewrites:     map[string]string{"*.example.com": "traefik.kube-system"},
		ForwardZones: map[string]Addresses{"corp.example": {"192.0.2.53"}, ".": {"192.0.2.54"}},
	}
	for name, wantAdded := range map[string]bool{
		"edge-1":               true,
		"edge-1.home.arpa":     true,
		"nas":                  false,
		"edge-1.example.com":   false,
		"edge-1.corp.example":  false,
		"edge-1.cluster.local": false,
	} {
		got := s.WithDefaultHost(name, Addresses{"10.77.0.1"})
		if err := got.Check(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if _, added := got.Hosts[name]; added != wantAdded || got.Hosts["NAS"] == nil {
			t.Errorf("%s: got the hosts %v, want it added: %t", name, got.Hosts, wantAdded)
		}
	}
}
