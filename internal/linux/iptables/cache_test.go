package iptables

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCache(t *testing.T) {
	// A replaced rule leaves the size of a legacy table unchanged, so those tables are always listed.
	for backend, wantListings := range map[string]int{"iptables-nft": 2, "iptables-legacy": 6} {
		t.Run(backend, func(t *testing.T) {
			testenv.Need(t, "root", backend)
			testenv.EnterNewNetNS(t)
			counter := filepath.Join(t.TempDir(), "iptables")
			testkit.Must(t, os.WriteFile(counter, fmt.Appendf(nil, "#!/bin/sh\necho >>\"$0.log\"; exec %s \"$@\"", backend), 0o700))

			var cache Cache
			for _, step := range []struct{ change, target string }{{"-I", "ACCEPT"}, {"-R", "DROP"}} {
				if out, err := exec.Command(backend, "-w", step.change, "INPUT", "1", "-j", step.target).CombinedOutput(); err != nil {
					t.Fatalf("%v: %s", err, out)
				}
				for range 3 {
					table, err := cache.List(t.Context(), Family(counter), "filter")
					if err != nil || len(table.Rules) != 1 || table.Rules[0].Value("-j") != step.target {
						t.Fatalf("got %v, %v; want one rule with the target %s", table.Rules, err, step.target)
					}
				}
			}

			log, err := os.ReadFile(counter + ".log")
			testkit.Must(t, err)
			if len(log) != wantListings {
				t.Errorf("got %d listings, want %d", len(log), wantListings)
			}
		})
	}
}
