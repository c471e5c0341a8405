package nodeconfig

import (
	"testing"
	"time"
)

func TestBackupsAreHourlyByDefault(t *testing.T) {
	schedule, err := new(Backups).Times()
	if err != nil {
		t.Fatal(err)
	}
	first := schedule.Next(time.Date(2026, 1, 1, 12, 30, 0, 0, time.UTC))
	if got := schedule.Next(first).Sub(first); got != time.Hour {
		t.Errorf("backups are %v apart, want an hour", got)
	}
}
