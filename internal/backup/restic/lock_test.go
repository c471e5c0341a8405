package restic

import (
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestUnlockArgs(t *testing.T) {
	now := time.Date(2027, 1, 5, 12, 0, 0, 0, time.UTC)
	earlier := now.Add(-time.Hour)
	later := now.Add(time.Hour)
	running := lock{Time: now, firstSeen: now}
	skewed := lock{Time: earlier, firstSeen: now}
	killed := lock{Time: now, firstSeen: now, owner: ownerExited}
	for name, test := range map[string]struct {
		locks []lock
		want  string
	}{
		"running":                              {[]lock{running}, ""},
		"running, with a clock that is behind": {[]lock{skewed}, ""},
		"exclusive, with such a clock":         {[]lock{{Time: earlier, firstSeen: now, Exclusive: true}}, ""},
		"killed":                               {[]lock{killed}, "unlock"},
		"killed, and another one running":      {[]lock{killed, running}, "unlock"},
		"killed, and one that looks expired":   {[]lock{killed, skewed}, ""},
		"not renewed":                          {[]lock{{Time: earlier, firstSeen: earlier}}, "unlock"},
		"not renewed, exclusive, future":       {[]lock{{Time: later, firstSeen: earlier, Exclusive: true}}, "unlock --remove-all"},
		"reused process ID":                    {[]lock{killed, {Time: now, firstSeen: now, owner: ownerReplaced}}, ""},
		"reused process ID, expired":           {[]lock{{Time: earlier, firstSeen: now, owner: ownerReplaced}}, "unlock"},
		"reused process ID, exclusive":         {[]lock{{Time: now, firstSeen: now, owner: ownerReplaced, Exclusive: true}}, "unlock --remove-all"},
	} {
		if got := strings.Join(unlockArgs(test.locks, now), " "); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestRecordLocks(t *testing.T) {
	file := filepath.Join(t.TempDir(), "locks.json")
	start := time.Date(2027, 1, 5, 12, 0, 0, 0, time.UTC)
	later := start.Add(time.Hour)
	recordLocks(file, []string{"old"}, start)
	if got := recordLocks(file, []string{"old", "new"}, later); !got["old"].Equal(start) || !got["new"].Equal(later) {
		t.Errorf("an hour later: got %v", got)
	}
	if got := recordLocks(file, []string{"new"}, start); !got["new"].Equal(start) {
		t.Errorf("after the clock was set back: got %v", got)
	}
}
