package helmchart

import (
	"strings"
	"testing"
)

func TestRunningRollbackIsNotReportedAsRetry(t *testing.T) {
	f := failure{Digest: "bad", Attempts: 1, Message: "it crashes", LastGood: 1}
	op := &operation{
		chart: &chart{}, values: values{digest: "bad"},
		history: history{{status: statusSuperseded}, {status: statusDeployed, failure: f}, {status: statusRollingBack}},
	}

	var r report
	r.addFailure(op, f)
	if len(r.problems) != 1 || !strings.Contains(r.problems[0].Hint, "returning to its last good version") {
		t.Errorf("got %+v, want one problem that names the rollback", r.problems)
	}
}
