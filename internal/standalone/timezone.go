package standalone

import (
	"fmt"
	"os"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// hostZoneFile has the host's time zone. Go reads it once, and the controller of CronJobs accepts no other zone.
const hostZoneFile = "/etc/localtime"

// timeZoneProblems returns a warning if the host's time zone, or its rules, have changed since the agent's start.
func (e *environment) timeZoneProblems() []health.Problem {
	if _, isOverridden := os.LookupEnv("TZ"); isOverridden {
		return nil
	}
	data, err := os.ReadFile(hostZoneFile)
	if err != nil {
		return nil // A host need not have the file.
	}
	host, err := time.LoadLocationFromTZData("host", data)
	if err != nil {
		return nil // A tool may be writing the file.
	}
	at, differs := firstDifference(time.Local, host, time.Now())
	if !differs {
		return nil
	}

	const layout = "MST (-07:00)"
	return []health.Problem{{
		Code:     health.SettingsPending,
		Severity: health.Warning,
		File:     hostZoneFile,
		Message: fmt.Sprintf("the host's time zone has changed, and the schedules of CronJobs and backups still use %s in place of %s",
			at.In(time.Local).Format(layout), at.In(host).Format(layout)),
		Hint: shellword.Remedyf("run %q; no container restarts", e.in.RestartCommand()),
	}}
}

// firstDifference returns the first day, within a year from now, on which two zones have different offsets.
func firstDifference(a, b *time.Location, now time.Time) (at time.Time, differs bool) {
	for day := range 366 {
		at := now.AddDate(0, 0, day)
		_, offsetA := at.In(a).Zone()
		_, offsetB := at.In(b).Zone()
		if offsetA != offsetB {
			return at, true
		}
	}
	return time.Time{}, false
}
