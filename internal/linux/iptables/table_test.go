package iptables

import "testing"

func TestSameRules(t *testing.T) {
	const written = "-i br -s 0.0.0.0/0 -d 10.0.0.1 -p tcp --dport 80 -j DNAT --to-destination 10.1.0.2:8080"
	const listed = "-A X -d 10.0.0.1/32 -i br -p tcp -m tcp --dport 80 -j DNAT --to-destination "
	for listing, want := range map[string]bool{
		listed + "10.1.0.2:8080":                            true,
		listed + "10.1.0.3:8080":                            false,
		listed + "10.1.0.2:8080\n-A X -j ACCEPT":            false,
		"-A X -s 10.0.0.0/8" + listed[4:] + "10.1.0.2:8080": false,
		"-N X": false,
	} {
		if got := SameRules([]string{written}, Parse(listing).ByChain()["X"]); got != want {
			t.Errorf("%q: got %t, want %t", listing, got, want)
		}
	}
}
