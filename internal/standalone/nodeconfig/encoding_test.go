package nodeconfig

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLoadEncodings(t *testing.T) {
	const text = "# node\napiVersion: " + APIVersion + "\nkind: " + Kind + "\nnodeName: edge-1\nkubelet:\n  seccompDefault: true\n"
	for name, tt := range map[string]struct{ in, wantErr string }{
		"byte order mark and CR": {in: "\uFEFF" + strings.ReplaceAll(text, "\n", "\r")},
		"UTF-16 without a mark":  {in: strings.Join(strings.Split(text, ""), "\x00") + "\x00"},
		"no-break space":         {strings.Replace(text, "  s", "\u00a0\u00a0s", 1), "line 6: the line contains a no-break space"},
		"tab":                    {strings.Replace(text, "  s", "\ts", 1), "line 6 is indented with a tab"},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "config.yaml")
			if err := os.WriteFile(path, []byte(tt.in), 0o644); err != nil {
				t.Fatal(err)
			}
			cfg, err := Load(path)
			if tt.wantErr == "" && (err != nil || cfg.NodeName != "edge-1") {
				t.Errorf("got node %q, %v", cfg.NodeName, err)
			}
			if tt.wantErr != "" && (err == nil || !strings.Contains(err.Error(), tt.wantErr)) {
				t.Errorf("got %v, want %q", err, tt.wantErr)
			}
		})
	}
}
