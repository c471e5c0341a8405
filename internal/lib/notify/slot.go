package notify

import (
	"hash/fnv"
	"time"
)

// Slots is the number of slots into which Slot divides a period.
const Slots = 12

// Slot spreads periodic tasks over their period. It divides the period into equal slots, assigns key to
// one of them by its hash, and returns the first time after t at which that slot begins.
//
// Slots follow the wall clock, so a restart does not shift them. There are only a dozen because
// waking an idle process costs more than most periodic tasks.
func Slot(key string, t time.Time, period time.Duration) time.Time {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(key)) // never fails
	phase := period / Slots * time.Duration(hash.Sum32()%Slots)
	return Align(t.Add(time.Nanosecond), period, phase)
}

// Align returns the first time at or after t that is phase past a wall-clock multiple of unit. It
// preserves t's monotonic reading.
func Align(t time.Time, unit, phase time.Duration) time.Time {
	// The second remainder makes a negative first remainder positive.
	remainder := (phase - time.Duration(t.UnixNano())) % unit
	wait := (remainder + unit) % unit
	return t.Add(wait)
}
