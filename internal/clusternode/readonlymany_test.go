package clusternode

import (
	"log/slog"
	"strings"
	"testing"
)

func TestReadOnlyMany(t *testing.T) {
	const markOf080 = `{"version": 1, "allStaticPodFiles": true}`
	for name, test := range map[string]struct {
		mark, flag      string
		writable, warns bool
	}{
		"a new node":                  {writable: true},
		"a new node, read-only":       {flag: ReadOnly},
		"an upgraded node":            {mark: markOf080, warns: true},
		"an upgraded node, writable":  {mark: markOf080, flag: Writable, writable: true},
		"an upgraded node, read-only": {mark: markOf080, flag: ReadOnly},
	} {
		t.Run(name, func(t *testing.T) {
			var log strings.Builder
			n := newSourcesNode(t, test.mark, nil)
			n.cfg.ReadOnlyMany = test.flag
			n.log = slog.New(slog.NewTextHandler(&log, nil))
			if got := n.writesReadOnlyMany(); got != test.writable {
				t.Errorf("got writable %t, want %t", got, test.writable)
			}
			if got := strings.Contains(log.String(), "--read-only-many"); got != test.warns {
				t.Errorf("got the log %q, want a warning: %t", &log, test.warns)
			}
		})
	}
}
