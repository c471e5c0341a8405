package main

import (
	"errors"
	"strings"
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
	before := counters{at: time.Unix(0, 0), sources: map[string]counts{
		"host":  {cpuSeconds: 60, writtenBytes: 1 << 30, flushCount: 500},
		"stays": {wakeupCount: 100},
		"exits": {wakeupCount: 900},
	}}
	early := counters{at: time.Unix(240, 0), sources: map[string]counts{
		"host":  {cpuSeconds: 61.2, writtenBytes: 1 << 30, flushCount: 500},
		"stays": {wakeupCount: 340},
		"new":   {wakeupCount: 240},
	}}
	after := counters{at: time.Unix(1800, 0), memory: 120 << 20, sources: map[string]counts{
		"host":  {cpuSeconds: 99, writtenBytes: 1<<30 + 1<<17, flushCount: 504, logWrittenBytes: 1 << 20, logFlushCount: 10},
		"stays": {wakeupCount: 9000},
	}}
	used := after.since(before).withCPUOf(early.since(before))
	used.idleCase = idleCase{pods: manyPods}

	const want = `| | 0 pods | 30 pods |
|---|--:|--:|
| smallest memory limit | 192 MiB | – |
| anonymous memory | – | 120 MiB |
| CPU, of one core | – | 0.50 % |
| wake-ups a second | – | 2 |
| the node's writes in a day | – | 6.0 MiB |
| the node's flushes in an hour | – | 8 |
| pod logs: writes in a day | – | 48.0 MiB |
| pod logs: flushes in an hour | – | 20 |
`
	if got := (results{costs: []cost{used}, limits: []limit{{0, 192}}}).table(); got != want {
		t.Errorf("got:\n%s", got)
	}
}

func TestHourlyWorkCountsOnceAnHour(t *testing.T) {
	for _, period := range []time.Duration{5 * time.Minute, 30 * time.Minute, 2 * time.Hour} {
		// Both nodes use 1 % of a core and write 1 MiB an hour. The hourly work takes 18 s of CPU and writes 2 MiB.
		const cpuPeriod = 4 * time.Minute
		steady := cost{
			idleCase: idleCase{pods: manyPods, inUse: true},
			periods:  [numQuantities]time.Duration{cpuSeconds: cpuPeriod, writtenBytes: period},
			counts:   counts{cpuSeconds: cpuPeriod.Seconds() / 100, writtenBytes: period.Hours() * (1 << 20)},
		}
		hourly := steady
		hourly.idleCase = inUseCase()
		hourly.counts[cpuSeconds] += 18
		hourly.counts[writtenBytes] += 2 << 20

		r := results{costs: []cost{steady, hourly}}
		for _, want := range []string{"| 1.50 % |\n", "| 72.0 MiB |\n"} {
			if got := r.table(); !strings.Contains(got, want) {
				t.Errorf("a period of %v: no %q in:\n%s", period, want, got)
			}
		}
		if got, want := r.table(), "| | 0 pods | 30 pods | 30 pods in use |\n"; !strings.HasPrefix(got, want) {
			t.Errorf("the table does not start with %q:\n%s", want, got)
		}
	}
}
