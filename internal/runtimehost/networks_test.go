package runtimehost

import (
	"net/netip"
	"os"
	"path/filepath"
	"testing"
)

func TestRecordOfLeakedNetworkOutlastsFailedRelease(t *testing.T) {
	for name, tc := range map[string]struct {
		portmap      string
		wantReleased bool
	}{
		"all plugins succeed":          {portmap: "true", wantReleased: true},
		"the host ports are not freed": {portmap: "false", wantReleased: false},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.Mkdir(filepath.Join(dir, "cni"), 0o755); err != nil {
				t.Fatal(err)
			}
			for plugin, command := range map[string]string{"bridge": "true", "portmap": tc.portmap} {
				if err := os.WriteFile(filepath.Join(dir, "cni", plugin), []byte("#!/bin/sh\n"+command+"\n"), 0o755); err != nil {
					t.Fatal(err)
				}
			}
			record := filepath.Join(dir, "record")
			if err := os.WriteFile(record, nil, 0o600); err != nil {
				t.Fatal(err)
			}

			h := New(Config{RuntimeDir: dir, Subnet: netip.MustParsePrefix("10.77.0.0/24")})
			err := h.releaseNetwork(t.Context(), "sandbox", record)

			if succeeded := err == nil; succeeded != tc.wantReleased {
				t.Errorf("got the error %v, want success: %t", err, tc.wantReleased)
			}
			if removed := missing(record); removed != tc.wantReleased {
				t.Errorf("the record was removed: %t, want %t", removed, tc.wantReleased)
			}
		})
	}
}
