package doctor

import (
	"io/fs"
	"strings"
	"testing"
)

func TestRuntimeHandlers(t *testing.T) {
	crun := Program{Name: "fast", Path: "/usr/bin/crun", Version: "crun version 1.27"}
	tests := map[string]struct {
		handler Program
		hybrid  string
		level   Level
		found   string
	}{
		"crun":                    {crun, "", OK, "fast (crun version 1.27)"},
		"crun on a hybrid host":   {crun, "hugetlb", Error, "hugetlb in v2"},
		"a shim on a hybrid host": {Program{Name: "kata", Path: "/containerd-shim-kata-v2"}, "hugetlb", OK, "kata (/containerd-shim-kata-v2)"},
		"old crun":                {Program{Name: "fast", Version: "crun version 1.8.1"}, "", Error, "1.8.1 rejects containerd's version"},
		"missing":                 {Program{Name: "fast", Path: "/usr/bin/crun", Err: fs.ErrNotExist}, "", Error, "/usr/bin/crun does not run"},
	}
	for name, test := range tests {
		got := runtimeHandlers(Host{Config: Config{Handlers: []Program{test.handler}}, Hybrid: test.hybrid})
		if got.Level != test.level || !strings.Contains(got.Found, test.found) {
			t.Errorf("%s: got %+v, want level %v and %q", name, got, test.level, test.found)
		}
	}
}
