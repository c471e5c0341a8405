package nodeconfig

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestNetworkAccess(t *testing.T) {
	for want, allowed := range map[string][]string{
		"[]":                        nil,
		"[100.64.0.0/10 fd7a::/48]": {"100.64.0.0/10", "fd7a::/48"},
	} {
		if got := fmt.Sprint(Network{AllowedNetworks: allowed}.Access().Allowed); got != want {
			t.Errorf("%q: got %s, want %s", allowed, got, want)
		}
	}
}

func TestInvalidNetwork(t *testing.T) {
	for want, cfg := range map[string]Config{
		`allowedNetworks[1] "10.0.0.1": want a network`: {Network: Network{AllowedNetworks: []string{"::/0", "10.0.0.1"}}},
		"write 10.0.0.0/8":         {Network: Network{AllowedNetworks: []string{"10.0.0.1/8"}}},
		"containerRuntimeEndpoint": {Network: Network{EnforcePolicies: new(true)}, ContainerRuntimeEndpoint: "unix:///unused"},
	} {
		if err := errors.Join(cfg.validateNetwork()...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestLoadNetwork(t *testing.T) {
	path := filepath.Join(t.TempDir(), "node.yaml")
	const file = "apiVersion: holdfast.dev/v1alpha1\nkind: NodeConfiguration\nnetwork: {enforcePolicies: true, allowedNetworks: [], loadBalancer: false}\n"
	if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := Load(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(cfg.Network, Network{EnforcePolicies: new(true), AllowedNetworks: []string{}, LoadBalancer: new(false)}); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
}
