package conformance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"time"
)

// cleanupTimeout is how long interrupted tests may take to clean up and report.
const cleanupTimeout = 2 * time.Minute

// A Runner runs an upstream test binary with Ginkgo.
type Runner struct {
	Ginkgo string   // path of the Ginkgo CLI
	Binary string   // path of the test binary
	Flags  []string // flags that the test binary always gets
	Dir    string   // the tests' working directory; receives logs and reports
	// Procs is the number of parallel processes. Serial tests run after the others.
	Procs int
	// Timeout bounds the whole run.
	Timeout time.Duration
}

// List returns every test of the binary.
func (r *Runner) List(ctx context.Context) ([]Spec, error) {
	report, err := r.ginkgo(ctx, "list", []string{"--dry-run"}, nil)
	if err == nil && len(report.SuiteErrors) > 0 {
		err = fmt.Errorf("list the tests: %v", report.SuiteErrors)
	}
	return report.Specs, err
}

// Run runs specs, passing flags to the test binary. A failed test is not an error.
// If ctx is cancelled, Run returns the results so far with the context's error.
func (r *Runner) Run(ctx context.Context, specs []Spec, flags []string) (Report, error) {
	if len(specs) == 0 {
		return Report{}, nil // without a focus Ginkgo would run every test
	}
	selected := map[string]bool{}
	options := []string{
		"--procs=" + strconv.Itoa(r.Procs), "--timeout=" + r.Timeout.String(), "--keep-going",
		"--poll-progress-after=0",
	}
	for _, spec := range specs {
		selected[spec.Name] = true
		options = append(options, "--focus="+regexp.QuoteMeta(spec.Name)+"$")
	}
	// The tests run commands through sudo, which a host used as root may not have.
	if err := os.WriteFile(filepath.Join(r.Dir, "sudo"), []byte("#!/bin/sh\nexec \"$@\"\n"), 0o755); err != nil {
		return Report{}, err
	}
	report, err := r.ginkgo(ctx, "run", options, flags)
	report.Specs = slices.DeleteFunc(report.Specs, func(s Spec) bool { return !selected[s.Name] })
	return report, err
}

// ginkgo runs the Ginkgo CLI, writing name.log and name.json.
func (r *Runner) ginkgo(ctx context.Context, name string, options, flags []string) (report Report, err error) {
	log, err := os.Create(filepath.Join(r.Dir, name+".log"))
	if err != nil {
		return Report{}, err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	binary, err := r.linkBinary()
	if err != nil {
		return Report{}, err
	}
	// A stale report must not stand in for that of a run that crashed.
	reportFile := filepath.Join(r.Dir, name+".json")
	if err := os.RemoveAll(reportFile); err != nil {
		return Report{}, err
	}
	cmd := exec.CommandContext(ctx, r.Ginkgo, slices.Concat(
		[]string{"--json-report=" + filepath.Base(reportFile), "--output-dir=" + r.Dir, "--no-color", "--silence-skips"},
		options, []string{binary, "--"}, r.Flags, flags,
	)...)
	// Ginkgo does not forward signals to the test processes. Each must get exactly
	// one interrupt to clean up and report; further ones skip these steps.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) }
	cmd.WaitDelay = cleanupTimeout
	cmd.Dir = r.Dir
	cmd.Env = append(os.Environ(), "PATH="+r.Dir+":"+os.Getenv("PATH"))
	cmd.Stdout, cmd.Stderr = log, log
	runErr := cmd.Run()
	report, err = readReport(reportFile)
	if err != nil {
		return Report{}, fmt.Errorf("run the tests (see %s): %w", log.Name(), errors.Join(runErr, ctx.Err(), err))
	}
	return report, ctx.Err()
}

// linkBinary links the test binary into the working directory and returns the link.
// Ginkgo runs a binary in its own directory, and the tests write files there.
func (r *Runner) linkBinary() (string, error) {
	binary, err := filepath.Abs(r.Binary)
	if err != nil {
		return "", err
	}
	link := filepath.Join(r.Dir, filepath.Base(binary))
	if err := os.Remove(link); err != nil && !errors.Is(err, os.ErrNotExist) {
		return "", err
	}
	return link, os.Symlink(binary, link)
}
