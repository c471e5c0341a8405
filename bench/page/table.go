package page

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"

	"github.com/holdfast-dev/holdfast/bench/procfs"
)

// Config describes a table of docs/performance.md.
type Config struct {
	// File is the page. If it is empty, the table is only printed, and the host may be busy.
	File string
	// Part names the table's section, and the part of bench/run that measures it.
	Part string
	// VersionCommand prints the version of the measured binary.
	VersionCommand []string
	// Method is a sentence with the parameters of the run.
	Method string
}

// A Table is a table whose benchmark is running.
type Table struct {
	cfg     Config
	version string
	host    string
	head    string
}

// Begin returns an error if the table could not be written: because the page lacks its section, the
// binary does not run, or the host is busy. Call it before measuring.
func Begin(ctx context.Context, cfg Config) (*Table, error) {
	return begin(ctx, cfg, procfs.HostCPU)
}

func begin(ctx context.Context, cfg Config, hostCPU cpuClock) (*Table, error) {
	version, err := readVersion(ctx, cfg.VersionCommand)
	if err != nil {
		return nil, err
	}
	m, err := procfs.ReadMachine(runtime.NumCPU())
	if err != nil {
		return nil, fmt.Errorf("describe the host: %w", err)
	}

	if cfg.File != "" {
		if _, _, err := readAround(cfg.File, cfg.Part); err != nil {
			return nil, err
		}
		if err := requireQuiet(ctx, hostCPU); err != nil {
			return nil, err
		}
	}
	return &Table{cfg: cfg, version: version, host: describe(m), head: Caption(cfg.Part, "Holdfast "+version, m, cfg.Method)}, nil
}

// Finish prints the results below their caption, and writes both into the page, if there is a page.
func (t *Table) Finish(results string) error {
	text := t.head + results
	fmt.Fprint(os.Stdout, text)
	if t.cfg.File == "" {
		return nil
	}
	return Replace(t.cfg.File, t.cfg.Part, text)
}

// Caption returns the paragraph above a table: what was measured, on which host, and how.
func Caption(part, versions string, m procfs.Machine, method string) string {
	return fmt.Sprintf("%s. %s.\n%s Repeat with `bench/run %s`.\n\n", versions, describe(m), method, part)
}

func describe(m procfs.Machine) string {
	return fmt.Sprintf("%s, %d cores; Linux %s, cgroup %s", m.CPU, m.Cores, m.Kernel, m.Cgroup)
}

var versionPattern = regexp.MustCompile(`\bv\d+\.\d+\.\d+\S*`)

// readVersion returns the first version that a command prints.
func readVersion(ctx context.Context, command []string) (string, error) {
	out, err := exec.CommandContext(ctx, command[0], command[1:]...).Output()
	if err != nil {
		return "", fmt.Errorf("run %q: %w", strings.Join(command, " "), err)
	}
	version := versionPattern.Find(out)
	if version == nil {
		return "", fmt.Errorf("%q printed no version: %q", strings.Join(command, " "), out)
	}
	return string(version), nil
}
