package dnsconfig

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"
)

func TestSettings(t *testing.T) {
	var s Settings
	err := yaml.UnmarshalStrict([]byte(`
hosts: {NAS.home.arpa.: 192.0.2.10, "*.lab.test": [192.0.2.11, "2001:db8::1"]}
rewrites: {a.test: web.shop, b.test: web.shop.svc.cluster.local.}
forwardZones: {Corp.test: [192.0.2.53, "[2001:db8::53]:5353"], .: 192.0.2.1}`), &s)
	if err != nil {
		t.Fatal(err)
	}
	zone, err := s.Zone()
	if err != nil {
		t.Fatal(err)
	}
	got := []string{fmt.Sprint(zone.Forward)}
	for _, r := range zone.Records {
		got = append(got, fmt.Sprint(r.Name, " ", r.Type, " ", r.Value))
	}
	want := []string{
		"map[.:[192.0.2.1:53] corp.test.:[192.0.2.53:53 [2001:db8::53]:5353]]",
		"*.lab.test. A 192.0.2.11",
		"*.lab.test. AAAA 2001:db8::1",
		"nas.home.arpa. A 192.0.2.10",
		"10.2.0.192.in-addr.arpa. PTR nas.home.arpa.",
		"a.test. REWRITE web.shop.svc.cluster.local.",
		"b.test. REWRITE web.shop.svc.cluster.local.",
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("zone (-got +want):\n%s", diff)
	}
}

func TestInvalidSettings(t *testing.T) {
	for text, want := range map[string]string{
		`hosts: {a.test: web.shop}`:                               `dns.hosts["a.test"]: "web.shop" is not an IP address`,
		`hosts: {a.test: }`:                                       "at least one IP address",
		`hosts: {a.test: {ip: 192.0.2.1}}`:                        "neither an address nor a list",
		`hosts: {"a.*.test": 192.0.2.1}`:                          "not a domain name",
		`hosts: {a.cluster.local: 192.0.2.1}`:                     "come from Services",
		`{hosts: {a.test: 192.0.2.1}, rewrites: {A.test: web.a}}`: "already in dns.hosts",
		`rewrites: {a.test: web}`:                                 "want NAME.NAMESPACE",
		`rewrites: {a.test: 192.0.2.1}`:                           "want NAME.NAMESPACE",
		`forwardZones: {a.test: ns.a.test}`:                       "is not a resolver",
		`forwardZones: {a.test: []}`:                              "at least one resolver",
	} {
		var s Settings
		err := yaml.UnmarshalStrict([]byte(text), &s)
		if err == nil {
			err = s.Check()
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}
