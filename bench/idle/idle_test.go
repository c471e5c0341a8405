package main

import (
	"errors"
	"testing"
	"time"
)

func TestSmallest(t *testing.T) {
	limits := limitRange{low: 96, high: 608, step: 16}
	for needed, want := range map[int]int{100: 112, 224: 224, 225: 240, 608: 608, 609: 0} {
		got, err := limits.smallest(func(mib int) error {
			if mib < needed {
				return errTooSmall
			}
			return nil
		})
		if got != want || (err != nil) != (want == 0) {
			t.Errorf("a node that needs %d MiB: got %d, %v; want %d", needed, got, err, want)
		}
	}

	broken := errors.New("no cgroups")
	if _, err := limits.smallest(func(int) error { return broken }); !errors.Is(err, broken) {
		t.Errorf("a trial that cannot be set up: got %v", err)
	}
}

func TestParseBlockStat(t *testing.T) {
	written, flushes, err := parseBlockStat("  90 0 4000 5  700 30 2048 60  0 80 100  1 0 8 0  12 3\n")
	if written != 1<<20 || flushes != 12 || err != nil {
		t.Errorf("got %d bytes, %d flushes, %v", written, flushes, err)
	}
	if _, _, err := parseBlockStat("90 0 4000 5 700 30 2048 60 0 80 100\n"); err == nil {
		t.Error("stats without flushes were accepted")
	}
}

func TestTable(t *testing.T) {
	before := counters{at: time.Unix(0, 0), cpu: time.Minute, wakeups: map[string]int64{"stays": 100, "exits": 900}, written: 1 << 30, flushes: 500}
	after := counters{at: time.Unix(1800, 0), cpu: time.Minute + 9*time.Second, wakeups: map[string]int64{"stays": 1900, "new": 1800}, written: 1<<30 + 1<<17, flushes: 504}
	used := after.since(before)
	used.idleCase = idleCase{pods: manyPods}

	const want = `| | 0 pods | 30 pods |
|---|--:|--:|
| smallest memory limit | 192 MiB | – |
| idle CPU, of one core | – | 0.50 % |
| wake-ups a second | – | 2 |
| written to the disk in a day | – | 6.0 MiB |
| flushes of the disk in an hour | – | 8 |
`
	if got := (results{costs: []cost{used}, limits: []limit{{0, 192}}}).table(); got != want {
		t.Errorf("got:\n%s", got)
	}
}
