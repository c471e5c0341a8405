package inspect

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance/lastrun"
)

func TestDescribeEnd(t *testing.T) {
	for _, test := range []struct {
		record lastrun.Record
		code   health.Code
		want   string
	}{
		{lastrun.Record{End: lastrun.Shutdown}, health.AgentStopped, "not started after the host's restart"},
		{lastrun.Record{End: lastrun.Down, Rebooted: true}, health.AgentStopped, "holdfast down"},
		{lastrun.Record{End: lastrun.Signal}, health.AgentStopped, "by a signal"},
		{lastrun.Record{End: lastrun.Signal, Rebooted: true}, health.AgentStopped, "not started after the host's restart"},
		{lastrun.Record{Rebooted: true}, health.AgentStopped, "not started after the host's restart"},
		{lastrun.Record{End: lastrun.Failed, Error: "first\nsecond\n", Rebooted: true}, health.AgentFailed, "failed: first; second"},
		{lastrun.Record{Crash: "panic: x"}, health.AgentFailed, `"panic: x"; the report is in /node/logs/crash.log`},
		{lastrun.Record{PID: 7}, health.AgentFailed, "(process 7) was killed"},
	} {
		if code, got := describeEnd(test.record, "/node"); code != test.code || !strings.Contains(got, test.want) {
			t.Errorf("%+v: got %s, %q, want %s, %q", test.record, code, got, test.code, test.want)
		}
	}
}
