package runtimehost

import (
	"log/slog"
	"strings"
	"testing"
	"testing/fstest"
)

func TestSELinux(t *testing.T) {
	const enforce, policy = "sys/fs/selinux/enforce", "usr/share/containers/selinux/contexts"
	for name, tt := range map[string]struct {
		root                     fstest.MapFS
		enabled, warns, enforces bool
	}{
		"disabled":            {root: fstest.MapFS{policy: {}}},
		"no container policy": {root: fstest.MapFS{enforce: {Data: []byte("1")}}, warns: true},
		"permissive":          {root: fstest.MapFS{enforce: {Data: []byte("0")}, policy: {}}, enabled: true},
		"enforcing":           {root: fstest.MapFS{enforce: {Data: []byte("1")}, policy: {}}, enabled: true, enforces: true},
	} {
		if got := EnforcesSELinux(tt.root); got != tt.enforces {
			t.Errorf("%s: enforces %v, want %v", name, got, tt.enforces)
		}

		var log strings.Builder
		cfg := sampleConfig()
		cfg.selinux = confinesWithSELinux(tt.root, slog.New(slog.NewTextHandler(&log, nil)))
		config, err := cfg.render(false)
		if err != nil {
			t.Fatal(err)
		}
		enabled := strings.Contains(string(config), "restrict_oom_score_adj = false\n  enable_selinux = true\n")
		if warns := strings.Contains(log.String(), "container-selinux"); enabled != tt.enabled || warns != tt.warns {
			t.Errorf("%s: enabled %v, warns %v; want %v, %v", name, enabled, warns, tt.enabled, tt.warns)
		}
	}
}
