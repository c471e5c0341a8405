package docs

import (
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/sourcetext"
)

const limitsPage = "docs/reference/limits.md"

// limitConstants has, for each row of the page of limits, a package and the constants in the row's value.
var limitConstants = map[string]string{
	"entries of an object":              "internal/localapi maxEntries",
	"data paths of a pod or a template": "internal/localapi maxDataPathBytes",
	"Events of a namespace":             "internal/localapi eventsPerHour eventBytes",

	"size of a manifest file":                                    "internal/kube/manifest MaxFileSize",
	"depth of the manifest directory":                            "internal/kubelet/podconfig/manifestdir maxDepth",
	"nesting of a document":                                      "internal/kube/manifest maxDepth",
	"expansion of a document's YAML aliases (`*name`)":           "internal/kube/manifest maxAliased",
	"size of `.holdfastignore`":                                  "internal/kubelet/podconfig/manifestdir maxIgnoreSize",
	"files and directories that the node needs from a commit":    "runtime/git maxEntries",
	"files and directories that a git server sends for a commit": "runtime/git maxObjects",
	"size of a chart repository's index":                         "internal/apps/helmchart/chartindex maxIndexBytes",
	"size of a HelmChart's directory and values files":           "internal/kube/manifest MaxFileSize",
	"size of an unpacked chart":                                  "internal/kube/chartfiles maxUnpacked",
	"entries of a values file":                                   "internal/kube/chartfiles maxValues",
	"size of a compressed Helm revision":                         "internal/apps/helmchart maxRecordSize",
	"size of an unpacked Helm revision":                          "internal/kube/helmrecord maxSize",
	"name of a HelmChart":                                        "internal/apps/helmchart maxReleaseName",

	"a container's environment, `command` or `args`, after expansion": "internal/kubelet/model/criconfig maxExecBytes",
	"a file that a `fileKeyRef` reads":                                "internal/kubelet/model/criconfig MaxEnvFile",
	"a `subPathExpr`, after expansion":                                "internal/kubelet/model/criconfig maxSubPathBytes",
	"depth of a volume to which an `fsGroup` is applied":              "internal/kubelet/volumes/fsgroup maxDepth",
	"pending pods of a controller":                                    "internal/localapi maxBacklog",
	"replicas of a StatefulSet with claim templates":                  "internal/apps/writers maxReplicas",

	"length of a path in a volume":      "internal/linux/treetar maxPath",
	"apparent size of a claim's files":  "internal/backup/upload maxApparentBytes maxApparentRatio",
	"list of the volumes in one backup": "internal/backup/catalog MaxTagBytes",
	"apparent size of a new host directory, or of a directory without manifests in the manifest directory": "internal/backup/coverage MaxUnaskedBytes",
	"index of a backup": "internal/backup/archive indexLimit",

	"files in an image archive": "internal/runtimehost/ociimage maxEntries",
	"size of a list of images":  "internal/runtimehost/imagedir maxListSize",

	"concurrent DNS queries that are forwarded for one pod": "internal/network/clusterdns/nameserver maxForwards",
	"TCP connections of one pod to the DNS server":          "internal/network/clusterdns/nameserver maxConnections",
	"concurrent requests of one namespace to the kubelet":   "internal/kubelet/server maxRequests",
	"connections of one address to the kubelet":             "internal/kubelet/server maxConnections",
	"headers and body of a request to the kubelet":          "internal/kubelet/server maxHeaderBytes maxBodyBytes",

	"message of an Event on a standalone node":           "internal/localapi maxEventMessage",
	"pods, containers and volumes in a kubelet's report": "internal/metricsserver/nodeclient maxItems",
	"one pod in a kubelet's Summary":                     "internal/metricsserver/nodeclient maxObjectBytes",
}

var (
	limitRow = regexp.MustCompile(`(?m)^\| ([^|]+) \| ([^|]+) \|`)
	amount   = regexp.MustCompile(`(\d[\d,]*)(?: ([KMGT])iB)?`)
)

// TestLimits checks that each value on the page of limits is that of its constant.
func TestLimits(t *testing.T) {
	listed := map[string]bool{}
	for _, row := range limitRow.FindAllStringSubmatch(read(t, limitsPage), -1) {
		limit, value := row[1], row[2]
		if limit == "limit" {
			continue // a table's header
		}
		listed[limit] = true
		words := strings.Fields(limitConstants[limit])
		if len(words) == 0 {
			t.Errorf("limitConstants has no entry for the row %q", limit)
			continue
		}

		var want []int64
		for _, name := range words[1:] {
			want = append(want, constantOf(t, words[0], name))
		}
		if got := amountsIn(t, value); !slices.Equal(got, want) {
			t.Errorf("%s: the page says %q, which is %d, but %s has %d", limit, value, got, words[0], want)
		}
	}

	for limit := range limitConstants {
		if !listed[limit] {
			t.Errorf("%s has no row %q", limitsPage, limit)
		}
	}
}

// amountsIn returns the numbers in a text, and sizes such as "4 MiB" in bytes.
func amountsIn(t *testing.T, text string) (amounts []int64) {
	t.Helper()
	shifts := map[string]int{"K": 10, "M": 20, "G": 30, "T": 40}
	for _, match := range amount.FindAllStringSubmatch(text, -1) {
		amounts = append(amounts, int64(number(t, strings.ReplaceAll(match[1], ",", "")))<<shifts[match[2]])
	}
	return amounts
}

// constantOf returns the value of a package's constant, whose expression must consist of literals.
func constantOf(t *testing.T, dir, name string) int64 {
	t.Helper()
	var expression ast.Expr
	top := filepath.Join(root, dir)
	sourcetext.Walk(t, top, func(files *token.FileSet, file *ast.File) {
		if filepath.Dir(files.File(file.Pos()).Name()) != top {
			return
		}
		for node := range ast.Preorder(file) {
			if spec, ok := node.(*ast.ValueSpec); ok && len(spec.Values) == 1 && spec.Names[0].Name == name {
				expression = spec.Values[0]
			}
		}
	})
	if expression == nil {
		t.Fatalf("%s has no constant %s", dir, name)
	}

	result, err := types.Eval(token.NewFileSet(), nil, token.NoPos, types.ExprString(expression))
	if err != nil {
		t.Fatalf("evaluate %s in %s: %v", name, dir, err)
	}
	value, _ := constant.Int64Val(result.Value)
	return value
}
