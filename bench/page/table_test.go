package page

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// busyFor returns the clock of a host that uses a number of cores for some time, and then none.
func busyFor(cores float64, d time.Duration) cpuClock {
	began := time.Now()
	return func() (time.Duration, error) {
		return time.Duration(cores * float64(min(time.Since(began), d))), nil
	}
}

func TestTable(t *testing.T) {
	const (
		old      = "<!-- begin part: written by make bench -->\nold\n<!-- end part -->\n"
		versions = "Holdfast    v1.2.3-dev.1.gabc\nKubernetes  v1.37.2"
	)
	for _, c := range []struct {
		name, page, version string
		printOnly           bool
		cores               float64
		busy                time.Duration
		wantErr             string
	}{
		{name: "quiet host", page: old, version: versions, cores: 0.1, busy: time.Hour},
		{name: "end of the previous benchmark", page: old, version: versions, cores: 2, busy: 20 * time.Second},
		{name: "busy host", page: old, version: versions, cores: 0.5, busy: time.Hour, wantErr: "the host is busy: it uses 0.50 cores"},
		{name: "busy host without a page", page: old, version: versions, printOnly: true, cores: 2, busy: time.Hour},
		{name: "no section", page: "text", version: versions, wantErr: "no line"},
		{name: "no version", page: old, version: "usage", wantErr: "printed no version"},
	} {
		t.Run(c.name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "page.md")
			if err := os.WriteFile(file, []byte(c.page), 0o600); err != nil {
				t.Fatal(err)
			}
			cfg := Config{File: file, Part: "part", VersionCommand: []string{"echo", c.version}, Method: "One round."}
			if c.printOnly {
				cfg.File = ""
			}

			var table *Table
			var err error
			synctest.Test(t, func(t *testing.T) { table, err = begin(t.Context(), cfg, busyFor(c.cores, c.busy)) })
			if c.wantErr != "" {
				if err == nil || !strings.Contains(err.Error(), c.wantErr) {
					t.Errorf("got error %v, want %q", err, c.wantErr)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}

			if err := table.Finish("new\n"); err != nil {
				t.Fatal(err)
			}
			got, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			wanted := []string{"-->\n\nHoldfast v1.2.3-dev.1.gabc. ", "\nOne round. Repeat with `bench/run part`.\n\nnew\n\n<!--"}
			if c.printOnly {
				wanted = []string{old}
			}
			for _, want := range wanted {
				if !strings.Contains(string(got), want) {
					t.Errorf("no %q in:\n%s", want, got)
				}
			}
		})
	}
}
