// Command vulncheck runs govulncheck on the programs of a release. It fails if one of them calls vulnerable
// code, unless accepted.yaml gives a reason to accept the notice.
package main

import (
	"bytes"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"slices"

	"sigs.k8s.io/yaml"
)

//go:embed accepted.yaml
var acceptedYAML []byte

// programs maps the directory of each module to its packages that a release contains.
var programs = map[string][]string{
	".":              {"./cmd/..."},
	"runtime":        {"github.com/containerd/containerd/v2/cmd/containerd", "./shim", "github.com/opencontainers/runc"},
	"runtime/git":    {"./..."},
	"runtime/helm":   {"tool"},
	"runtime/notify": {"./..."},
	"runtime/restic": {"tool"},
}

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	var accepted map[string]review
	if err := yaml.UnmarshalStrict(acceptedYAML, &accepted); err != nil {
		return fmt.Errorf("accepted.yaml: %w", err)
	}

	var errs []error
	for _, dir := range slices.Sorted(maps.Keys(programs)) {
		cmd := exec.CommandContext(ctx, "govulncheck", append([]string{"-C", dir, "-format", "json"}, programs[dir]...)...)
		cmd.Stderr = os.Stderr
		report, err := cmd.Output()
		if err == nil {
			err = evaluate(bytes.NewReader(report), accepted)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("module in %s:\n%w", dir, err))
		}
	}
	return errors.Join(errs...)
}

// A review is an entry of accepted.yaml.
type review struct {
	// Reason says why the notice does not affect Holdfast.
	Reason string `json:"reason"`
	// FixedIn is the fixed version that the reviewer knew of, if any. Another one needs a new review.
	FixedIn string `json:"fixedIn"`
}

// A finding is govulncheck's report of a vulnerable module, package or function.
type finding struct {
	OSV          string `json:"osv"`
	FixedVersion string `json:"fixed_version"`
	// Trace begins at the vulnerable code. It names a function only if the program calls it.
	Trace []struct{ Module, Function string } `json:"trace"`
}

// evaluate returns an error for each notice in govulncheck's report that blocks a release.
func evaluate(report io.Reader, accepted map[string]review) error {
	var errs []error
	seen := map[string]bool{}
	for decoder := json.NewDecoder(report); decoder.More(); {
		var message struct{ Finding finding }
		if err := decoder.Decode(&message); err != nil {
			return fmt.Errorf("decode govulncheck's report: %w", err)
		}
		f := message.Finding
		if len(f.Trace) == 0 || f.Trace[0].Function == "" || seen[f.OSV] {
			continue
		}
		seen[f.OSV] = true

		switch r := accepted[f.OSV]; {
		case r.Reason != "" && r.FixedIn == f.FixedVersion:
			continue
		case f.FixedVersion != "":
			errs = append(errs, fmt.Errorf("%s: update %s to %s", f.OSV, f.Trace[0].Module, f.FixedVersion))
		default:
			errs = append(errs, fmt.Errorf("%s: %s has no fix; if the notice is harmless, give the reason in hack/vulncheck/accepted.yaml", f.OSV, f.Trace[0].Module))
		}
	}
	return errors.Join(errs...)
}
