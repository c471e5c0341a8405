package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/conformance"
)

func runNodeRows(ctx context.Context, o options, rows []*conformance.Row) error {
	runner, listed, err := listTests(ctx, o, "e2e_node.test", "--start-services=false", "--stop-services=false")
	if err != nil {
		return err
	}
	return runRows(o, rows, listed, func(specs []conformance.Spec) (report conformance.Report, err error) {
		images, err := conformance.NodeImages(ctx, o.binaries())
		if err != nil {
			return report, err
		}
		err = withNode(ctx, o, images, "", func(node conformance.Access) (err error) {
			report, err = runner.Run(ctx, specs, []string{
				"--host=" + node.Host, "--bearer-token=" + node.Token, "--node-name=" + conformance.NodeName,
				"--container-runtime-endpoint=" + node.Endpoint, "--prepull-images=false", "--dns-domain=" + node.Domain,
				"--container-runtime-process-name=containerd", "--container-runtime-pid-file=",
				"--config-dir=" + filepath.Join(o.out, "kubelet.conf.d"),
			})
			return err
		})
		return report, err
	})
}

// runClusterSuite runs rows, a selection of a suite's table, on a standalone node or a kubeadm
// cluster. To do so it runs this command again in a private network namespace.
func runClusterSuite(ctx context.Context, o options, suite string, table, rows []*conformance.Row) error {
	if !conformance.InNetns() {
		return conformance.RunInNetns(ctx, slices.Concat(os.Args[1:], []string{"-suite", suite}))
	}
	return e2eSuite{name: suite, images: conformance.ClusterImages}.run(ctx, o, table, rows)
}

// runStorageSuite is like runClusterSuite, for a node with disks.
func runStorageSuite(ctx context.Context, o options, table, rows []*conformance.Row) (err error) {
	if !conformance.InNetns() {
		return conformance.RunInSandbox(ctx, slices.Concat(os.Args[1:], []string{"-suite", storageSuite}))
	}
	flags, err := conformance.DriverFlags()
	if err != nil {
		return err
	}
	storage, err := conformance.NewStorage()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, storage.Close()) }()
	o.disks = storage.Settings()
	return e2eSuite{name: storageSuite, flags: flags, images: conformance.StorageImages, prepare: conformance.AdaptClasses}.run(ctx, o, table, rows)
}

// An e2eSuite is a part of e2e.test.
type e2eSuite struct {
	name   string
	flags  []string
	images func(context.Context, conformance.Binaries) ([]ociimage.Image, error)
	// prepare, if set, is called once the node runs, and stop after the tests.
	prepare func(context.Context, conformance.Access) (stop func(), err error)
}

// run runs rows in this process's network namespace, which must be private.
func (s e2eSuite) run(ctx context.Context, o options, table, rows []*conformance.Row) (err error) {
	network, err := conformance.SetUpNetwork(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, network.Close()) }()
	o.out = filepath.Join(o.out, s.name)
	runner, listed, err := listTests(ctx, o, "e2e.test", append(s.flags, "--provider=skeleton")...)
	if err != nil {
		return err
	}
	listed = slices.DeleteFunc(listed, func(spec conformance.Spec) bool { return !selectors[s.name].MatchString(spec.Name) })
	if names := conformance.Unlisted(table, listed); len(names) > 0 {
		return fmt.Errorf("add these tests to %s:\n%s", tables[s.name], strings.Join(names, "\n"))
	}
	return runRows(o, rows, listed, func(specs []conformance.Spec) (report conformance.Report, err error) {
		images, err := s.images(ctx, o.binaries())
		if err != nil {
			return report, err
		}
		test := func(node conformance.Access) (err error) {
			if s.prepare != nil {
				stop, err := s.prepare(ctx, node)
				if err != nil {
					return err
				}
				defer stop()
			}
			report, err = runner.Run(ctx, specs, []string{"--kubeconfig=" + node.Kubeconfig, "--kubectl-path=" + o.tool("kubectl")})
			return err
		}
		if s.name == kubeadmSuite {
			fmt.Fprintln(os.Stderr, "starting a cluster of two nodes with kubeadm")
			err = (&conformance.Kubeadm{Checkout: filepath.Dir(o.bin), Kubernetes: o.controlPlane, LogDir: o.out}).Run(ctx, images, test)
		} else {
			err = withNode(ctx, o, images, network.ResolvConf, test)
		}
		return report, err
	})
}

// listTests returns a runner for a test binary in bin/tools, and the binary's tests.
func listTests(ctx context.Context, o options, binary string, flags ...string) (*conformance.Runner, []conformance.Spec, error) {
	if err := os.MkdirAll(o.out, 0o755); err != nil {
		return nil, nil, err
	}
	runner := &conformance.Runner{
		Ginkgo: o.tool("ginkgo"), Binary: o.tool(binary), Flags: flags, Dir: o.out, Procs: o.procs, Timeout: o.timeout,
	}
	listed, err := runner.List(ctx)
	return runner, listed, err
}

// runRows passes the listed tests of rows to execute, records the results even if
// the run was interrupted, and writes the summary.
func runRows(o options, rows []*conformance.Row, listed []conformance.Spec, execute func([]conformance.Spec) (conformance.Report, error)) error {
	if o.quick {
		rows = slices.DeleteFunc(slices.Clone(rows), func(r *conformance.Row) bool {
			return slices.ContainsFunc(listed, func(s conformance.Spec) bool { return s.Slow() && r.Matches(s.Test) })
		})
	}
	pending := slices.DeleteFunc(slices.Clone(listed), func(s conformance.Spec) bool {
		return !slices.ContainsFunc(rows, func(r *conformance.Row) bool { return o.runs(r) && r.Matches(s.Test) })
	})
	resultsFile := filepath.Join(o.out, "results.json")
	results, err := conformance.LoadResults(resultsFile)
	if err != nil {
		return err
	}
	var passed []conformance.Spec
	if o.resume {
		passed, pending = results.Split(pending)
	}
	var report conformance.Report
	if len(pending) > 0 {
		fmt.Fprintf(os.Stderr, "running %d tests, %d in parallel; log: %s\n", len(pending), o.procs, filepath.Join(o.out, "run.log"))
		report, err = execute(pending)
		results.Record(report.Specs)
		if err := errors.Join(err, results.Save(resultsFile)); err != nil {
			return err
		}
	}
	return writeSummary(o.out, conformance.Evaluate(rows, append(passed, report.Specs...)), report.SuiteErrors)
}

// writeSummary writes the summary to standard output and to a file in dir. It returns
// an error if a test failed.
func writeSummary(dir string, verdicts []conformance.Verdict, suiteErrors []string) error {
	var text strings.Builder
	if err := conformance.WriteSummary(&text, verdicts); err != nil {
		return err
	}
	for _, message := range suiteErrors {
		fmt.Fprintf(&text, "\nSUITE ERROR: %s\n", message)
	}
	fmt.Fprint(os.Stdout, text.String())
	if err := os.WriteFile(filepath.Join(dir, "summary.txt"), []byte(text.String()), 0o644); err != nil {
		return err
	}
	if failed := conformance.Failed(verdicts); len(failed) > 0 {
		return fmt.Errorf("%d of %d tests failed", len(failed), len(verdicts))
	}
	return nil
}
