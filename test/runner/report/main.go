// Command report reads the output of "go test -json", prints failures, counts and the slowest
// tests, and fails if a test failed or was skipped without a listed reason.
//
// Its arguments are the table of host gaps and three files to which it appends:
//
//   - the failed tests, with their first messages
//   - in the unit layer (HOLDFAST_LAYER=unit), the tests that were skipped because they need root or a real
//     component; the smoke layer runs those
//   - in other layers, what the host lacks, once for each test that was skipped for it
//
// If HOLDFAST_ALLOW_GAPS is set, the host may lack more than the table lists.
//
// If HOLDFAST_PASSED names a file, each test that passes is appended to it at once, so that an
// interrupted run can be resumed.
package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/test/runner/hostgaps"
)

// event is one line of test2json's output.
type event struct {
	Action     string
	Package    string
	ImportPath string // replaces Package in build events
	Test       string
	Output     string
	Elapsed    float64 // seconds

	FailedBuild string // set in a package's final event if its build failed
}

type key struct{ pkg, test string }

func (k key) String() string {
	return strings.TrimSpace(strings.TrimPrefix(k.pkg, "github.com/holdfast-dev/holdfast/") + " " + k.test)
}

func main() {
	if len(os.Args) != 5 {
		fmt.Fprintln(os.Stderr, "usage: go test -json ... | report host-gaps.txt failed.txt skipped.txt gaps.txt")
		os.Exit(2)
	}
	if err := report(os.Args[1], os.Args[2], os.Args[3], os.Args[4]); err != nil {
		fmt.Fprintln(os.Stderr, "report:", err)
		os.Exit(1)
	}
}

func report(tablePath, failed, deferred, gaps string) error {
	table, err := hostgaps.Read(tablePath)
	if err != nil {
		return err
	}
	rule := skipRule{
		table: table, host: hostgaps.Any,
		unit: os.Getenv("HOLDFAST_LAYER") == "unit", allowGaps: os.Getenv("HOLDFAST_ALLOW_GAPS") != "",
	}
	journal := io.Discard
	if path := os.Getenv("HOLDFAST_PASSED"); path != "" {
		f, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		journal = f
	}

	t, err := run(os.Stdin, os.Stdout, journal, rule)
	if err != nil {
		return err
	}
	if err := errors.Join(appendLines(failed, t.bad), appendLines(deferred, t.deferred), appendLines(gaps, t.gaps)); err != nil {
		return err
	}
	if len(t.bad) > 0 {
		return errors.New("tests failed")
	}
	return nil
}

func appendLines(path string, lines []string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	var b strings.Builder
	for _, line := range lines {
		b.WriteString(line + "\n")
	}
	_, err = f.WriteString(b.String())
	return errors.Join(err, f.Close())
}

// A skipRule decides which tests may be skipped.
type skipRule struct {
	table     hostgaps.Table
	host      string
	unit      bool // this is the unit layer
	allowGaps bool // the host may lack what the table does not list
}

// evaluate returns the note to print for a skipped test, given its output, and whether the skip is
// a failure.
func (r skipRule) evaluate(output string) (note string, bad bool) {
	missing, ok := hostgaps.Missing(output)
	if ok && r.unit {
		return "", false
	}
	gap, listed := r.table.Find(r.host, missing)
	switch {
	case ok && r.allowGaps:
		return "", false
	case !ok || !listed:
		return fmt.Sprintf("SKIPPED, and no gap of host %s in the table", r.host), true
	case gap.Instead == hostgaps.Guest:
		return "left to the guest, for want of " + missing, false
	default:
		return fmt.Sprintf("not run, for want of %s: %s", missing, gap.Reason), false
	}
}

// run reads events from r and prints failures and a summary to w. It lists the tests that pass in journal.
func run(r io.Reader, w, journal io.Writer, rule skipRule) (*tally, error) {
	t := &tally{w: w, journal: journal, rule: rule, output: map[key][]string{}}
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var e event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			fmt.Fprintln(w, lines.Text()) // not a test event, such as compiler output
			continue
		}
		t.handle(e)
	}
	t.summarize()
	return t, lines.Err()
}

// A tally accumulates test results.
type tally struct {
	w       io.Writer
	journal io.Writer
	rule    skipRule
	output  map[key][]string // of tests that have not passed
	running []key            // unfinished tests, in start order
	took    []took           // durations of top-level tests

	passed, failed, skipped int
	cached                  int      // packages whose results go test has reused
	bad                     []string // failures and unlisted skips
	deferred                []string // "PACKAGE TEST" of what the unit layer leaves to the smoke layer
	gaps                    []string // the reason for each other skip that is allowed
}

type took struct {
	key
	seconds float64
}

func (t *tally) handle(e event) {
	k := key{e.Package, e.Test}
	switch e.Action {
	case "run":
		t.running = append(t.running, k)
	case "output":
		t.output[k] = append(t.output[k], e.Output)
	case "build-output":
		built := key{pkg: e.ImportPath}
		t.output[built] = append(t.output[built], e.Output)
	case "build-fail":
		t.show(key{pkg: e.ImportPath})
		t.bad = append(t.bad, key{pkg: e.ImportPath}.String()+": does not build")
	case "pass":
		t.end(e)
		t.pass(k, e.Elapsed)
	case "fail":
		t.end(e)
		if e.Test == "" {
			t.failPackage(e)
			return
		}
		t.failed++
		if !t.hasBadSubtest(k) {
			t.bad = append(t.bad, k.String()+firstMessages(t.output[k])) // otherwise a failed subtest is already listed
		}
		t.show(k)
	case "skip":
		t.end(e)
		t.skip(k)
	}
}

// pass records a test or a package that has passed. It prints the packages that have run, to show progress.
func (t *tally) pass(k key, seconds float64) {
	defer delete(t.output, k)
	if k.test != "" {
		t.passed++
		if !strings.Contains(k.test, "/") && !t.hasBadSubtest(k) {
			fmt.Fprintln(t.journal, k)
		}
		return
	}

	if strings.Contains(strings.Join(t.output[k], ""), "\t(cached)") {
		t.cached++
		t.took = slices.DeleteFunc(t.took, func(one took) bool { return one.pkg == k.pkg })
		return
	}
	fmt.Fprintf(t.w, "ok   %s (%.1f s)\n", k, seconds)
}

// hasBadSubtest reports whether a subtest of k has failed, or was skipped without a listed reason.
func (t *tally) hasBadSubtest(k key) bool {
	return slices.ContainsFunc(t.bad, func(line string) bool { return strings.HasPrefix(line, k.String()+"/") })
}

// message is the first line of what a test logs, error or not.
var message = regexp.MustCompile(`(?m)^ +(\w+\.go:\d+: .*)$`)

// firstMessages returns the start of a test's first messages, each after a line break. They usually
// include the cause of a failure, which the daemon logs that follow would bury.
func firstMessages(output []string) string {
	const limit, width = 5, 240
	var b strings.Builder
	for _, m := range message.FindAllStringSubmatch(strings.Join(output, ""), limit) {
		fmt.Fprintf(&b, "\n    %.*s", width, m[1])
	}
	return b.String()
}

func (t *tally) show(k key) {
	fmt.Fprint(t.w, strings.Join(t.output[k], ""))
	delete(t.output, k)
}

// end records that a test has finished, and its duration, which excludes time spent waiting for
// parallel tests. It prints the long tests, to show progress.
func (t *tally) end(e event) {
	const long = 10 // seconds
	k := key{e.Package, e.Test}
	t.running = slices.DeleteFunc(t.running, func(b key) bool { return b == k })
	if e.Test == "" || strings.Contains(e.Test, "/") {
		return
	}
	t.took = append(t.took, took{k, e.Elapsed})
	if e.Elapsed >= long {
		fmt.Fprintf(t.w, "%s %s (%.0f s)\n", e.Action, k, e.Elapsed)
	}
}

// failPackage prints the output of a failed test binary, and fails the tests that a panic or a
// timeout left unfinished.
func (t *tally) failPackage(e event) {
	pkg := key{pkg: e.Package}
	reported := e.FailedBuild != "" || slices.ContainsFunc(t.bad, func(line string) bool { return strings.HasPrefix(line, pkg.String()+" ") })
	for _, k := range t.running {
		if k.pkg == e.Package {
			reported = true
			t.failed++
			t.show(k)
			t.bad = append(t.bad, k.String()+": did not end")
		}
	}
	t.running = slices.DeleteFunc(t.running, func(k key) bool { return k.pkg == e.Package })
	t.show(pkg)
	if !reported {
		t.bad = append(t.bad, pkg.String()+": failed outside of its tests")
	}
}

func (t *tally) skip(k key) {
	if k.test == "" {
		return // a package without tests
	}
	t.skipped++
	output := strings.Join(t.output[k], "")
	note, bad := t.rule.evaluate(output)
	if note != "" {
		fmt.Fprintf(t.w, "%s: %s\n", note, k)
	}
	switch {
	case bad:
		t.show(k)
		t.bad = append(t.bad, k.String()+": skipped")
	case t.rule.unit:
		top, _, _ := strings.Cut(k.test, "/")
		t.deferred = append(t.deferred, k.pkg+" "+top)
	default:
		t.gaps = append(t.gaps, hostgaps.Reason(output))
	}
	delete(t.output, k)
}

// summarize prints the slowest tests and the counts.
func (t *tally) summarize() {
	const limit, slow = 10, 1 // seconds
	slices.SortStableFunc(t.took, func(a, b took) int { return cmp.Compare(b.seconds, a.seconds) })
	for i, one := range t.took {
		if i == limit || one.seconds < slow {
			break
		}
		fmt.Fprintf(t.w, "%6.1f s  %s\n", one.seconds, one.key)
	}
	if t.cached > 0 {
		fmt.Fprintf(t.w, "unchanged packages, whose results were reused: %d\n", t.cached)
	}
	fmt.Fprintf(t.w, "%d passed, %d failed, %d skipped\n", t.passed, t.failed, t.skipped)
}
