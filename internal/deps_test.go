package internal

import (
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/holdfast-dev/holdfast/"

// kinds says what every package of ours is. ARCHITECTURE.md explains the kinds.
var kinds = map[string]string{
	"cmd/demo":                "cmd",
	"cmd/holdfast":            "cmd",
	"cmd/holdfast-kubelet":    "cmd",
	"internal/cli/kubeletcmd": "cmd",

	"cmd/holdfast-node-cleanup":      "cmd",
	"internal/cli/nodecleanupcmd":    "cmd",
	"internal/provisioner/nodecleanup":           "root",
	"internal/provisioner/nodecleanup/collector": "stage",
	"internal/provisioner/nodecleanup/election":  "stage",

	"internal/standalone/backup":                      "leaf",
	"internal/lib/atomicfile":                  "leaf",
	"internal/lib/filelock":                    "leaf",
	"internal/lib/regularfile":                 "leaf",
	"internal/kube/certfile":                    "leaf",
	"test/docs":                        "leaf", // tests alone
	"internal/linux/diskusage":                   "leaf",
	"internal/linux/projectquota":                "leaf",
	"internal/linux/qgroup":                      "leaf",
	"internal/linux/cgroupfs":                    "leaf",
	"internal/kube/resourcemetrics":             "leaf",
	"internal/kube/componentmetrics/restmetrics":                 "leaf",
	"internal/kube/componentmetrics":              "leaf",
	"internal/kubelet/pods/podworker/podmetrics":          "leaf",
	"internal/kubelet/analyzer/cadvisormetrics":             "leaf",
	"internal/cli/top":                     "leaf",
	"internal/cli":                         "leaf",
	"internal/cli/nodeview":                    "leaf",
	"internal/cli/accounts":                    "leaf",
	"internal/standalone/control":                     "leaf",
	"internal/standalone/doctor":                      "leaf",
	"internal/standalone":                        "root",
	"internal/standalone/diskconfig":             "leaf",
	"internal/standalone/diskconfig/storageclasses":         "stage",
	"internal/standalone/control/board":                  "state",
	"internal/standalone/control/controlserver":          "stage",
	"internal/lib/heapkeeper":                  "stage",
	"internal/standalone/sdnotify":         "stage",
	"internal/clusternode":                 "root",
	"internal/kubelet/kubeletconfig":               "leaf",
	"internal/clusternode/preflight":                 "leaf",
	"internal/kubelet":                     "root",
	"internal/kubelet/model/allocation":          "leaf",
	"internal/kubelet/node/nodestatus/nodeaddress":         "leaf",
	"internal/kubelet/node/nodestatus/nodelabels":          "leaf",
	"internal/kubelet/resources/podcgroup/reservation":         "leaf",
	"internal/clusternode/certmanager/certstore":           "leaf",
	"internal/clusternode/certmanager":            "stage",
	"internal/clusternode/certmanager/kubeconfigfile":      "leaf",
	"internal/clusternode/preflight/nodefolder":          "leaf",
	"internal/kubelet/kubeletconfig/tlsoptions":          "leaf",
	"internal/kubelet/podconfig/checkpoint/checkpoint":          "adapter",
	"internal/kubelet/volumes/podcertificate":      "stage",
	"internal/kube/kubeapi":             "leaf",
	"internal/kube/kubeapi/kubeapitest": "leaf",
	"internal/kubelet/server/wsbridge":            "leaf",
	"internal/kube/kubeapi/answer":              "leaf",
	"internal/kubelet/podconfig/checkpoint":        "stage",
	"internal/kubelet/podconfig/checkpointfile":      "leaf",
	"internal/kubelet/cri":                 "adapter",
	"internal/kubelet/cri/crifake":         "leaf", // a runtime for tests
	"internal/kubelet/cri/critest":         "leaf", // tests alone
	"internal/kubelet/volumes/csi":                 "adapter",
	"internal/kubelet/volumes/csinode":             "stage",
	"internal/kubelet/resources/pluginregistry":      "stage",
	"internal/kubelet/resources/devices":             "stage",
	"internal/kubelet/resources/podresources":        "stage",
	"internal/kubelet/resources/eviction":            "stage",
	"internal/kubelet/images/imagegc":             "stage",
	"internal/kubelet/images/pullauth":         "leaf",
	"internal/kubelet/images/pullauth/pullrecords":         "adapter",
	"internal/kubelet/cri/logrotate":           "stage",
	"internal/kubelet/node/nodeshutdown":        "stage",
	"internal/kubelet/node/nodeshutdown/logind":              "adapter",
	"test/fakes/logind":          "leaf", // a logind for tests
	"internal/kubelet/model/problem":               "leaf",
	"internal/kubelet/volumes/fsgroup":             "leaf",
	"internal/kubelet/statuscache/observed":            "state",
	"internal/kubelet/statuscache/pleg":                "stage",
	"internal/kubelet/model/reason":              "leaf",
	"test/harness/testenv/runtest":             "leaf", // tests alone
	"internal/kubelet/model/runtimelabels":       "leaf",
	"internal/version":                     "leaf",
	"internal/lib/notify":                        "leaf",
	"internal/cli/goflags":                     "leaf",
	"internal/standalone/instance":                    "leaf",
	"internal/kubelet/model/startorder":          "leaf",
	"internal/kubelet/model/staticpod":           "leaf",
	"internal/kubelet/podconfig/podsource":           "stage",
	"internal/kubelet/podconfig/desired":             "state",
	"internal/localapi":                    "root",
	"internal/localapi/controller/attachdetach":       "stage",
	"internal/localapi/controller/binder":             "stage",
	"internal/localapi/controller/podgc":              "stage",
	"internal/localapi/controller":             "leaf",
	"internal/localapi/controller/claimexpand":        "stage",
	"internal/localapi/pki/certrenewal":        "stage",
	"internal/localapi/pki":                "leaf",
	"internal/standalone/logfile":                     "stage",
	"internal/lib/logging":                     "leaf",
	"internal/linux/mounttree":                   "leaf",
	"internal/linux/blockdev":                   "leaf",
	"internal/linux/diskprobe":       "leaf",
	"internal/provisioner/dirpool":         "leaf",
	"internal/cli/provisionercmd/disklist":        "leaf",
	"internal/provisioner/ondemand":        "stage",
	"internal/provisioner/cleaner":         "leaf",
	"internal/provisioner/discovery/discoverer/hotplug":         "leaf",
	"internal/kube/manifest":                    "leaf",
	"internal/standalone/podrun":                      "stage",
	"internal/kubelet/podconfig/manifestdir":                 "stage",
	"internal/kubelet/podconfig/manifesturl":                 "stage",
	"internal/standalone/manifestdiff":                "leaf",
	"internal/localapi/applier/faultevents":        "stage",
	"internal/localapi/applier":            "stage",
	"internal/lib/retry":                       "leaf",
	"internal/lib/rungroup":                    "leaf",
	"internal/runtimehost/ociimage":                    "leaf",
	"internal/runtimehost/imagedir":                    "stage",
	"internal/runtimehost/registries":                  "leaf",
	"internal/linux/podnet":                      "leaf",
	"internal/runtimehost":                 "stage",
	"test/harness/testenv":                     "leaf",
	"internal/lib/atomicdir":           "leaf",
	"internal/kubelet/model/podvolumes":          "leaf",
	"internal/kubelet/podconfig/objects":             "adapter",
	"internal/kubelet/volumes/volumeplugin":        "adapter",
	"internal/kubelet/volumes/volumemanager":       "stage",
	"internal/kubelet/analyzer/volumestats":         "stage",
	"internal/kubelet/analyzer/stats":               "stage",
	"internal/kubelet/volumes/volumeexpand":        "stage",
	"internal/kubelet/resources/podcgroup":           "adapter",
	"internal/kubelet/analyzer/hoststats":           "adapter",
	"internal/kubelet/node/nodestatus":          "stage",
	"internal/kubelet/cri/crilog":              "leaf",
	"internal/kubelet/model/lifecycle":           "leaf",
	"internal/kubelet/pods/podworker":           "stage",
	"internal/kubelet/pods/podstatus":           "stage",
	"internal/kubelet/podconfig/mirror":              "stage",
	"internal/kubelet/pods/syncloop":            "stage",
	"internal/kubelet/pods/podadmit":            "leaf",
	"internal/kubelet/model/criconfig":            "leaf",
	"internal/kubelet/pods/poddir":           "adapter",
	"internal/kubelet/pods/podsync":             "stage",
	"internal/kubelet/server":              "stage",
	"internal/kubelet/resources/userns":             "adapter",
	"internal/kubelet/pods/prober/probehandler":        "adapter",
	"internal/kubelet/pods/prober":              "stage",

	"cmd/holdfast-metrics-server":       "cmd",
	"internal/cli/metricscmd":           "cmd",
	"internal/metricsserver":            "root",
	"internal/metricsserver/serving/auth":     "adapter",
	"internal/metricsserver/api":        "adapter",
	"internal/metricsserver/apiclient":  "leaf",
	"internal/metricsserver/apiwatch":   "stage",
	"internal/metricsserver/inventory":  "state",
	"internal/metricsserver/scrape/nodeevents": "stage",
	"internal/metricsserver/respond":    "leaf",
	"internal/metricsserver/serving":    "stage",
	"internal/metricsserver/v1alpha1":   "leaf",

	"internal/metricsserver/nodeclient":   "adapter",
	"internal/metricsserver/replicas":     "stage",
	"internal/metricsserver/scrape":       "stage",
	"internal/metricsserver/v1alpha1/scrapestatus": "leaf",
	"internal/metricsserver/store":        "state",

	"cmd/holdfast-provisioner":           "cmd",
	"internal/cli/provisionercmd":        "cmd",
	"internal/provisioner":               "root",
	"internal/provisioner/settings":      "leaf",
	"internal/provisioner/localpv":       "leaf",
	"internal/provisioner/lifecycle":     "leaf",
	"internal/provisioner/discovery/volumecache":   "state",
	"internal/provisioner/reconciler/ledger":        "adapter",
	"internal/provisioner/deleter/cleanupjob":    "adapter",
	"internal/provisioner/discovery/populator":     "stage",
	"internal/provisioner/discovery/discoverer":    "stage",
	"internal/provisioner/reconciler":    "stage",
	"internal/provisioner/deleter/proctable":     "stage",
	"internal/provisioner/deleter":       "stage",
	"internal/provisioner/discovery/reloader":      "stage",
	"internal/provisioner/reconciler/nodetaint":     "stage",
	"internal/provisioner/telemetry/volumeevents":  "leaf",
	"internal/provisioner/telemetry": "leaf",
	"internal/provisioner/controlsocket": "leaf",

	"internal/kubelet/images/credentialprovider/credentialconfig":   "leaf",
	"internal/kubelet/images/credentialprovider": "adapter",
}

// may says which kinds a kind may import. Only a root may import a stage, so
// stages meet only there.
var may = map[string][]string{
	"leaf":    {"leaf"},
	"state":   {"leaf"},
	"adapter": {"leaf", "state"},
	"stage":   {"leaf", "state"},
	"root":    {"leaf", "state", "adapter", "stage"},
	"cmd":     {"leaf", "root"},
}

// alsoMay lists the exceptions, each with its reason in ARCHITECTURE.md.
var alsoMay = map[string][]string{
	"internal/standalone":        {"internal/kubelet", "internal/localapi", "internal/metricsserver", "internal/provisioner"}, // it wires the others
	"internal/clusternode": {"internal/kubelet"},                                                                        // likewise

	// The commands that two programs have.
	"cmd/holdfast":                {"internal/cli/kubeletcmd", "internal/cli/metricscmd", "internal/cli/nodecleanupcmd", "internal/cli/provisionercmd"},
	"cmd/holdfast-kubelet":        {"internal/cli/kubeletcmd"},
	"cmd/holdfast-metrics-server": {"internal/cli/metricscmd"},
	"cmd/holdfast-node-cleanup":   {"internal/cli/nodecleanupcmd"},
	"cmd/holdfast-provisioner":    {"internal/cli/provisionercmd"},
}

func TestImports(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "go", "list", "-json=ImportPath,Imports", module+"...")
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for dec := json.NewDecoder(strings.NewReader(string(out))); ; {
		var pkg struct {
			ImportPath string
			Imports    []string
		}
		if err := dec.Decode(&pkg); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		from := strings.TrimPrefix(pkg.ImportPath, module)
		if from == "internal" || strings.HasPrefix(from, "test/") || strings.HasPrefix(from, "hack/") || strings.HasPrefix(from, "bench/") {
			continue // tests see everything
		}
		seen[from] = true
		kind, ok := kinds[from]
		if !ok {
			t.Errorf("%s has no kind: add it to kinds", from)
			continue
		}
		for _, imp := range pkg.Imports {
			if to, ours := strings.CutPrefix(imp, module); ours {
				checkImport(t, from, kind, to)
			}
		}
	}
	for pkg := range kinds {
		if !seen[pkg] {
			t.Errorf("%s has a kind and does not exist: remove it from kinds", pkg)
		}
	}
}

func checkImport(t *testing.T, from, kind, to string) {
	t.Helper()
	if slices.Contains(alsoMay[from], to) {
		return
	}
	if !slices.Contains(may[kind], kinds[to]) {
		t.Errorf("%s (%s) may not import %s (%s)", from, kind, to, kinds[to])
	}
	if kind != "cmd" && kinds[to] != "leaf" && kinds[to] != "stage" && program(from) != program(to) && !slices.Contains(alsoMay[from], "internal/"+program(to)) {
		t.Errorf("%s may not import %s: another program's package", from, to)
	}
}

// program returns which program a package belongs to.
func program(pkg string) string {
	dir, _, _ := strings.Cut(strings.TrimPrefix(pkg, "internal/"), "/")
	return dir
}
