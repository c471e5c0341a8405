package notify

import (
	"hash/fnv"
	"time"
)

// Slots is into how many parts Slot divides a period.
const Slots = 12

// Slot returns the first time after t at which it is key's turn, which comes once a period.
// Turns go by the wall clock, so a restart does not move them, and keys are spread over a
// dozen of them: no more, because to wake an idle process costs more than most chores.
func Slot(key string, t time.Time, period time.Duration) time.Time {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(key)) // never fails
	phase := period / Slots * time.Duration(hash.Sum32()%Slots)
	return Align(t.Add(time.Nanosecond), period, phase)
}

// Align returns the first time from t on that is phase past a multiple of unit, by the wall
// clock. It keeps t's monotonic reading.
func Align(t time.Time, unit, phase time.Duration) time.Time {
	return t.Add(((phase-time.Duration(t.UnixNano()))%unit + unit) % unit)
}
