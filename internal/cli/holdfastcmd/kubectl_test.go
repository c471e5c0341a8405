package holdfastcmd

import (
	"strings"
	"testing"
)

func TestNamesCluster(t *testing.T) {
	for args, want := range map[string]bool{
		"get pods":                      false,
		"get pods --kubeconfig=other":   true,
		"-s https://other exec db -- a": true,
		"exec db -- curl -s localhost":  false,
	} {
		if got := namesCluster(strings.Fields(args)); got != want {
			t.Errorf("%s: got %t, want %t", args, got, want)
		}
	}
}
