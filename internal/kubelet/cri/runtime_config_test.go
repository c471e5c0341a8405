package cri

import "testing"

func TestUsesSystemdCgroups(t *testing.T) {
	for config, want := range map[string]bool{
		`{"containerd":{"defaultRuntimeName":"runc","runtimes":{"runc":{"options":{"SystemdCgroup":true}}}}}`:                      true,
		`{"containerd":{"defaultRuntimeName":"runc","runtimes":{"runc":{"options":null},"b":{"options":{"SystemdCgroup":true}}}}}`: false,
		"": false,
	} {
		if got := usesSystemdCgroups(config); got != want {
			t.Errorf("%s: got %v, want %v", config, got, want)
		}
	}
}
