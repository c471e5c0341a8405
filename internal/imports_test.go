package internal

import (
	"fmt"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const prefix = "github.com/holdfast-dev/holdfast/internal/"

// layers orders the directories of internal/. A package may import its own
// directory and the layers after it.
var layers = [][]string{
	{"cli"},
	{"standalone", "clusternode"},
	{"apps", "backup", "network"},
	{"nodemodel"},
	{"kubelet", "provisioner", "metricsserver", "localapi", "runtimehost"},
	{"kube"},
	{"linux"},
	{"lib", "version"},
}

// kubeletImports lists what a group of internal/kubelet may import besides
// itself and model.
var kubeletImports = map[string][]string{
	"pods":          {"podconfig", "statuscache", "images"},
	"cri":           {"statuscache"},
	"analyzer":      {"statuscache"},
	"server":        {"cri", "statuscache"},
	"kubeletconfig": {"images", "pods"},
}

// gated lists the packages that can read, replace, rename or release the data of a claim, with the
// directories that may import each. All others go through provisioner/claimdata.
var gated = map[string][]string{
	"linux/treetar":        {"provisioner/claimdata"},
	"provisioner/ondemand": {"provisioner"},
	// The node's configuration has the settings of pools, and hands them to the gate.
	"provisioner/dirpool": {"provisioner", "nodemodel/nodeconfig"},
}

// checkGate returns an error if the import bypasses the gate to the data of claims.
func checkGate(from, to string) error {
	allowed, isGated := gated[to]
	isAllowed := func(dir string) bool { return from == dir || strings.HasPrefix(from, dir+"/") }
	if isGated && !slices.ContainsFunc(allowed, isAllowed) {
		return fmt.Errorf("only %s may; use provisioner/claimdata", strings.Join(allowed, " and "))
	}
	return nil
}

func layer(dir string) int {
	return slices.IndexFunc(layers, func(dirs []string) bool { return slices.Contains(dirs, dir) })
}

// checkImport applies the import rule of ARCHITECTURE.md to two paths below internal/.
func checkImport(from, to string) error {
	if err := checkGate(from, to); err != nil {
		return err
	}
	fromDir, fromRest, _ := strings.Cut(from, "/")
	toDir, toRest, _ := strings.Cut(to, "/")
	if fromDir != toDir {
		if layer(toDir) <= layer(fromDir) {
			return fmt.Errorf("%s is not in a lower layer than %s", toDir, fromDir)
		}
		return nil
	}
	if fromDir != "kubelet" || fromRest == "" {
		return nil
	}
	fromGroup, _, _ := strings.Cut(fromRest, "/")
	toGroup, _, _ := strings.Cut(toRest, "/")
	if toGroup != fromGroup && toGroup != "model" && !slices.Contains(kubeletImports[fromGroup], toGroup) {
		return fmt.Errorf("%s does not depend on %s; connect them in package kubelet", fromGroup, path.Join("kubelet", toGroup))
	}
	return nil
}

func TestImports(t *testing.T) {
	for line := range strings.Lines(goList(t, "-f", `{{.ImportPath}} {{join .Imports " "}}`, prefix+"...")) {
		paths := strings.Fields(line)
		from, ok := strings.CutPrefix(paths[0], prefix)
		if !ok {
			continue // this package
		}
		if dir, _, _ := strings.Cut(from, "/"); layer(dir) < 0 {
			t.Errorf("%s is in no layer", from)
		}
		for _, imported := range paths[1:] {
			if to, ok := strings.CutPrefix(imported, prefix); ok {
				if err := checkImport(from, to); err != nil {
					t.Errorf("%s imports %s: %v", from, to, err)
				}
			}
		}
	}
}

func TestImportRule(t *testing.T) {
	for _, tc := range []struct {
		from, to string
		allowed  bool
	}{
		{"cli/top", "kube/resourcemetrics", true},
		{"standalone", "kubelet/cri", true},
		{"standalone", "clusternode", false},
		{"apps/applier", "provisioner/dirpool", false},
		{"backup", "nodemodel/instance", true},
		{"backup", "standalone/monitor", false},
		{"nodemodel/nodeconfig", "apps/gitrepo", false},
		{"backup", "apps/applier", false},
		{"kubelet", "nodemodel/instance", false},
		{"backup", "provisioner/claimdata", true},
		{"backup", "provisioner/dirpool", false},
		{"cli/provisionercmd", "linux/treetar", false},
		{"lib/retry", "kube/manifest", false},
		{"kubelet", "kubelet/pods/podsync", true},
		{"kubelet/volumes/csi", "kubelet/model/reason", true},
		{"kubelet/pods/podsync", "kubelet/statuscache/observed", true},
		{"kubelet/statuscache/pleg", "kubelet/pods/podsync", false},
		{"kubelet/pods/podsync", "kubelet", false},
	} {
		if err := checkImport(tc.from, tc.to); (err == nil) != tc.allowed {
			t.Errorf("checkImport(%q, %q) = %v, want allowed: %t", tc.from, tc.to, err, tc.allowed)
		}
	}
}

// A program's resident memory grows with its binary, so those that run alone link only their own
// system. One import from a command's package is enough to double the size.
func TestProgramsLinkOneSystem(t *testing.T) {
	systems := []string{"kubelet", "provisioner", "metricsserver", "localapi", "runtimehost"}
	for program, own := range map[string]string{
		"holdfast-dns":            "",
		"holdfast-kubelet":        "kubelet",
		"holdfast-metrics-server": "metricsserver",
		"holdfast-node-cleanup":   "provisioner",
		"holdfast-provisioner":    "provisioner",
	} {
		linked := strings.Fields(goList(t, "-deps", "../cmd/"+program))
		for _, system := range systems {
			if system != own && slices.Contains(linked, prefix+system) {
				t.Errorf("%s links internal/%s", program, system)
			}
		}
	}
}

func goList(t *testing.T, args ...string) string {
	t.Helper()
	testkit.DependOn(t, ".", "../cmd", "../go.mod")
	cmd := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}
