// Command cmd runs upstream's test suites against temporary Holdfast nodes and
// reports which tests passed. See test/conformance/README.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-dev/holdfast/test/conformance"
)

const usage = `usage: go run ./test/conformance/cmd [flags]

Runs upstream's suites against temporary nodes, and fails if a test does not pass
that a table in test/conformance lists as passing. Run it as root at the top of
the checkout; "make conformance" builds what it needs.

    go run ./test/conformance/cmd -groups 06,07
    go run ./test/conformance/cmd -suite cluster -resume
    go run ./test/conformance/cmd -focus 'exec liveness probe'

`

// The values of -suite.
const (
	nodeSuite    = "node"
	clusterSuite = "cluster"
	kubeadmSuite = "kubeadm"
	netpolSuite  = "netpol"
	storageSuite = "storage"
)

// tables maps each suite to its table in test/conformance.
var tables = map[string]string{
	nodeSuite: "tests.tsv", clusterSuite: "cluster.tsv", kubeadmSuite: "kubeadm.tsv", netpolSuite: "netpol.tsv", storageSuite: "storage.tsv",
}

// selectors maps each suite of e2e.test to the pattern of its tests' names.
var selectors = map[string]*regexp.Regexp{
	clusterSuite: regexp.MustCompile(`\[Conformance\]`),
	kubeadmSuite: regexp.MustCompile(`\[Conformance\]`),
	netpolSuite:  regexp.MustCompile(`\[Feature:NetworkPolicy\]`),
	storageSuite: regexp.MustCompile(`PersistentVolumes-local |^External Storage `),
}

type options struct {
	suite, groups, focus, out, root          string
	controlPlane                             string
	procs                                    int
	timeout                                  time.Duration
	all, keep, quick, counts, joined, resume bool
	guest                                    guestMode

	bin   string         // absolute path of the built binaries
	disks map[string]any // the section disks of the node's configuration
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, parseFlags())
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "conformance:", err)
		os.Exit(1)
	}
}

func parseFlags() options {
	o := options{guest: guestListed}
	flag.StringVar(&o.suite, "suite", "", "node, cluster, kubeadm, netpol or storage (default all)")
	flag.StringVar(&o.groups, "groups", "", "group numbers, such as 05,06 (default all)")
	flag.StringVar(&o.focus, "focus", "", "regular expression that selects tests by name or location (default all)")
	flag.StringVar(&o.out, "out", filepath.Join("dist", "conformance"), "directory for reports and logs")
	flag.IntVar(&o.procs, "procs", 8, "number of parallel tests")
	flag.DurationVar(&o.timeout, "timeout", 3*time.Hour, "timeout for all tests on one node")
	flag.BoolVar(&o.all, "all", false, "also run the tests that are not listed as passing")
	flag.BoolVar(&o.resume, "resume", false, "skip the tests whose latest result in -out is a pass")
	flag.BoolVar(&o.counts, "counts", false, "only print the tables' counts, for test/conformance/README.md")
	flag.BoolVar(&o.quick, "quick", false, "skip the tests that upstream marks as slow")
	flag.StringVar(&o.controlPlane, "controlplane", "", "kubeadm suite: the control plane's minor version, such as 1.38 (default Holdfast's own)")
	flag.BoolVar(&o.joined, "joined", false, "node suite: run every test on the joined node")
	flag.Var(&o.guest, "guest", "node suite: which tests run in the emulated guest: listed, all or none")
	flag.StringVar(&o.root, "root", "", "node suite: reuse the node that -keep left in this root directory")
	flag.BoolVar(&o.keep, "keep", false, "node suite: leave the node running and print how to remove it")
	flag.Usage = func() {
		fmt.Fprint(os.Stderr, usage)
		flag.PrintDefaults()
	}
	flag.Parse()
	return o
}

func run(ctx context.Context, o options) (err error) {
	if o.out, err = filepath.Abs(o.out); err != nil {
		return err
	}
	if o.bin, err = filepath.Abs("bin"); err != nil {
		return err
	}
	suites, err := o.suites()
	if err != nil {
		return err
	}
	var errs []error
	matched := false
	for _, suite := range suites {
		table, err := readTable(suite)
		if err != nil {
			return err
		}
		rows, err := o.selectRows(table)
		if err != nil {
			return err
		}
		if len(rows) == 0 {
			continue
		}
		matched = true
		switch {
		case o.counts:
			_, err = fmt.Fprintln(os.Stdout, conformance.CountTable(rows))
		case suite == nodeSuite:
			err = runNodeSuite(ctx, o, rows)
		case suite == storageSuite:
			err = runStorageSuite(ctx, o, table, rows)
		default:
			err = runClusterSuite(ctx, o, suite, table, rows)
		}
		errs = append(errs, err)
	}
	if !matched {
		return errors.New("no test matches -suite, -groups and -focus")
	}
	return errors.Join(errs...)
}

// suites returns the suites that this process runs.
func (o options) suites() ([]string, error) {
	nodeOnly := o.joined || o.guest == guestAll || o.keep || o.root != ""
	switch {
	case o.suite != "" && tables[o.suite] == "":
		return nil, fmt.Errorf("invalid -suite %q: want node, cluster, kubeadm, netpol or storage", o.suite)
	case o.controlPlane != "" && o.suite != kubeadmSuite:
		return nil, errors.New("-controlplane applies only to -suite kubeadm")
	case selectors[o.suite] != nil && nodeOnly:
		return nil, errors.New("-joined, -guest all, -keep and -root apply only to -suite node")
	case selectors[o.suite] != nil:
		return []string{o.suite}, nil
	case o.suite == nodeSuite, nodeOnly, conformance.InHost(), conformance.InGuest():
		return []string{nodeSuite}, nil
	}
	return []string{nodeSuite, clusterSuite, netpolSuite, storageSuite, kubeadmSuite}, nil
}

func readTable(suite string) ([]*conformance.Row, error) {
	file, err := os.Open(filepath.Join("test", "conformance", tables[suite]))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	rows, err := conformance.ReadTable(file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file.Name(), err)
	}
	return rows, nil
}

// selectRows returns the rows that match -groups and -focus.
func (o options) selectRows(table []*conformance.Row) ([]*conformance.Row, error) {
	focus, err := regexp.Compile(o.focus)
	if err != nil {
		return nil, fmt.Errorf("-focus: %w", err)
	}
	return slices.DeleteFunc(slices.Clone(table), func(r *conformance.Row) bool {
		return o.groups != "" && !slices.Contains(strings.Split(o.groups, ","), r.Number()) ||
			!focus.MatchString(r.Test) && !focus.MatchString(r.Location)
	}), nil
}

// runs reports whether a row's tests are run, not just counted.
func (o options) runs(r *conformance.Row) bool { return o.all || r.Excluded == "" }

// tool returns the path of a file in bin/tools.
func (o options) tool(name string) string { return filepath.Join(o.bin, "tools", name) }
