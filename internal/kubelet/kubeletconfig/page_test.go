package kubeletconfig

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

//go:generate go test -vet=off -count=1 -run ^TestPage$ . -update

var update = flag.Bool("update", false, "rewrite the generated page")

const pageHead = `<!-- Generated from the rules by "go generate ./internal/kubelet/kubeletconfig". Do not edit. -->

# Kubelet configuration

` + "`holdfast kubelet`" + ` reads upstream's ` + "`KubeletConfiguration`" + ` (` + "`kubelet.config.k8s.io/v1beta1`" + `) and upstream's flags:
[Cluster kubelet](../cluster/kubelet.md). A supported field behaves as in the upstream kubelet. An unsupported field is
accepted at its default value. Another value is rejected if a workload would depend on it, and otherwise causes a warning.
`

const pageGates = `
## Feature gates

| gate | treatment |
|---|---|
| at its default | accepted |
| on: %s | accepted, because they are on in Holdfast and in Kubernetes 1.38 |
| ` + "`%s: false`" + ` | sets ` + "`imagePullCredentialsVerificationPolicy: NeverVerify`" + ` |
| ` + "`%s: true`" + ` | also reports the ` + "`VolumeCondition`" + ` in the stats of older CSI drivers |
| changed although Kubernetes has locked it, or off while a field configures its feature | rejected, as upstream |
| on: %s | rejected: pods would rely on a missing feature |
| removed from Kubernetes: %s | a warning |
| unknown | a warning at the start, and an error in ` + "`config validate`" + ` |
| any other change | a warning |
`

// TestPage checks that docs/reference/kubelet-configuration.md matches the rules.
func TestPage(t *testing.T) {
	var b strings.Builder
	b.WriteString(pageHead)
	standard := Default()
	defaults := asJSON(t, standard)
	row := func(r rule, rest string) {
		byFlag, value := "", ""
		if r.flag != "" {
			byFlag = "`--" + r.flag + "`"
		}
		if text, err := r.value(defaults); err != nil {
			t.Fatal(err)
		} else if text != "" && text != "{}" {
			value = "`" + strings.ReplaceAll(strings.Trim(text, `"`), "|", `\|`) + "`"
		}
		fmt.Fprintf(&b, "| `%s` | %s | %s |%s\n", r.field, byFlag, value, rest)
	}
	b.WriteString("\n## Supported fields\n\n| field | flag | default |\n|---|---|---|\n")
	for _, r := range rules {
		if r.supported() {
			row(r, "")
		}
	}
	b.WriteString("| `clientCertificateKeyAlgorithm`, `serverCertificateKeyAlgorithm` |  | see [Certificates](../cluster/kubelet.md#certificates) |\n")
	const noEffect = "has no effect: "
	b.WriteString("\n## Fields accepted with a warning\n\n| field | flag | default | why it has no effect |\n|---|---|---|---|\n")
	for _, r := range rules {
		if reason, ok := strings.CutPrefix(r.warning, noEffect); ok {
			row(r, " "+reason+" |")
		}
	}
	b.WriteString("\n| field | flag | default | partial effect |\n|---|---|---|---|\n")
	for _, r := range rules {
		if r.warning != "" && !strings.HasPrefix(r.warning, noEffect) {
			row(r, " "+r.warning+" |")
		}
	}
	b.WriteString("\n## Rejected fields\n\n| field | flag | default | what to do |\n|---|---|---|---|\n")
	for _, r := range rules {
		if r.rejection == "" {
			continue
		}
		rest := r.rejection
		if len(r.alsoDefault) > 0 {
			rest += " (" + strings.Trim(strings.Join(r.alsoDefault, ", "), `"`) + " is also accepted)"
		}
		row(r, " "+strings.ReplaceAll(rest, "|", `\|`)+" |")
	}
	b.WriteString("\n## Flags accepted with a warning\n\n| flag | why it has no effect |\n|---|---|\n")
	code := func(names []string) string { return "`" + strings.Join(names, "`, `") + "`" }
	byReason := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(unusedFlags)) {
		reason := unusedFlags[name].reason
		byReason[reason] = append(byReason[reason], "--"+name)
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		fmt.Fprintf(&b, "| %s | %s |\n", code(byReason[reason]), reason)
	}
	fmt.Fprintf(&b, pageGates, code(earlyFeatures), gatePullRecords, GateVolumeHealth, code(missingFeatures), code(removedGates))

	path := filepath.Join("..", "..", "..", "docs", "reference", "kubelet-configuration.md")
	if *update {
		if err := os.WriteFile(path, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(got), b.String()); diff != "" {
		t.Errorf("docs/reference/kubelet-configuration.md does not match the rules (go generate ./internal/kubelet/kubeletconfig):\n%s", diff)
	}
}
