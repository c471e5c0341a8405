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

//go:generate go test -count=1 -run ^TestPage$ . -update

var update = flag.Bool("update", false, "rewrite the generated page")

const pageHead = `<!-- Generated from the rules by "go generate ./internal/kubelet/kubeletconfig". Do not edit. -->

# Kubelet configuration

` + "`holdfast kubelet`" + ` reads upstream's ` + "`KubeletConfiguration`" + ` (` + "`kubelet.config.k8s.io/v1beta1`" + `) and upstream's flags:
[Cluster kubelet](../cluster/kubelet.md). A supported field behaves as in the upstream kubelet. An unsupported field may have its
default value; any other value is rejected with its file and line.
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
		if r.instead == "" {
			row(r, "")
		}
	}
	b.WriteString("\n## Unsupported fields\n\n| field | flag | default | what to do |\n|---|---|---|---|\n")
	for _, r := range rules {
		if r.instead == "" {
			continue
		}
		rest := r.instead
		if len(r.also) > 0 {
			rest += " (" + strings.Trim(strings.Join(r.also, ", "), `"`) + " is also accepted)"
		}
		row(r, " "+strings.ReplaceAll(rest, "|", `\|`)+" |")
	}
	b.WriteString("\n## Unsupported flags without a field\n\nA flag with a remedy is rejected unless it has its default value. The others are accepted with a warning.\n\n| flag | what to do |\n|---|---|\n")
	for _, name := range slices.Sorted(maps.Keys(unusedFlags)) {
		rest := unusedFlags[name].instead
		if rest == "" {
			rest = "nothing: it belongs to an upstream library that Holdfast does not use"
		}
		fmt.Fprintf(&b, "| `--%s` | %s |\n", name, rest)
	}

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
