package rules

import (
	"strings"
	"testing"
)

func TestUnschedulableHint(t *testing.T) {
	for message, want := range map[string]string{
		`resourceclaim "web-gpu": device class gpu.example.com does not exist.`:                                                "deviceClassName",
		`resourceclaimtemplate "gpu" not found.`:                                                                               "resourceClaims",
		`node(s) didn't have free ports for the requested pod ports (TCP port 80 of the host is already used by Service a/b).`: "free the port",
		`resourceclaim "gpu" not found.`:                                                                                       "resourceClaims",
		`persistentvolumeclaim "resourceclaim" not found.`:                                                                     "claimName",
		`persistentvolumeclaim "data" not found.`:                                                                              "claimName",
	} {
		if got := unschedulableHint(message); !strings.Contains(string(got), want) {
			t.Errorf("%s: got %q, want %q in it", message, got, want)
		}
	}
}
