//go:build full

package deploy

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/component-helpers/auth/rbac/validation"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const (
	template  = "helm template test --namespace=default " + charts
	kustomize = "kubectl kustomize " + bases
)

// A system is the manifests of one component.
type system struct {
	base, chart string
	required    string // values that the chart requires
}

var systems = []system{
	{base: "provisioner", chart: "local-static-provisioner"},
	{base: "node-cleanup", chart: nodeCleanup, required: " --set=storageClassNames={a}"},
	{base: "metrics-server", chart: metricsServer},
}

func (s system) valuesFile() string { return "testdata/values/" + s.chart + ".yaml" }
func (s system) defaults() string   { return template + s.chart + s.required }
func (s system) everything() string { return template + s.chart + " --values=" + s.valuesFile() }

func render(t *testing.T, line string) string {
	t.Helper()
	out, err := execute(t.Context(), nil, "", line)
	testkit.Must(t, err)
	return out
}

// decode fails for unknown and duplicate fields. It returns the objects of Kubernetes'
// own kinds, and their text. Of custom resources only the envelope is checked.
func decode(t *testing.T, manifest string) (objects []runtime.Object, builtIn string) {
	t.Helper()
	kinds := runtime.NewScheme()
	testkit.Must(t, scheme.AddToScheme(kinds))
	testkit.Must(t, apiregistrationv1.AddToScheme(kinds))
	strict := serializer.NewCodecFactory(kinds, serializer.EnableStrict).UniversalDeserializer()
	custom := regexp.MustCompile(`(?m)^apiVersion: (monitoring\.coreos\.com|cert-manager\.io)/v1$`)
	var texts []string
	for document := range strings.SplitSeq(manifest, "\n---\n") {
		if custom.MatchString(document) {
			var envelope struct {
				metav1.PartialObjectMetadata
				Spec map[string]any `json:"spec"`
			}
			testkit.Must(t, yaml.UnmarshalStrict([]byte(document), &envelope))
			continue
		}
		object, _, err := strict.Decode([]byte(document), nil, nil)
		if config, ok := object.(*v1.ConfigMap); ok && err == nil {
			err = checkSettings(config.Data)
		}
		if err != nil {
			t.Fatalf("%v in:\n%s", err, document)
		}
		objects, texts = append(objects, object), append(texts, document)
	}
	return objects, strings.Join(texts, "\n---\n")
}

func checkSettings(data map[string]string) error {
	_, unknown, err := settings.Parse(data)
	if len(unknown) > 0 {
		return fmt.Errorf("unknown settings: %v", unknown)
	}
	return err
}

func testAccepted(c *cluster) {
	lines := []string{kustomize + "metrics-server-ha"}
	for _, s := range systems {
		lines = append(lines, kustomize+s.base, s.defaults(), s.everything())
	}
	var all []string
	for _, line := range lines {
		_, builtIn := decode(c.t, render(c.t, line))
		all = append(all, builtIn)
	}
	c.pipe(strings.Join(all, "\n---\n"), "kubectl create --dry-run=server --validate=strict --warnings-as-errors -f -")
}

// TestNoValueIsIgnored sets every value of a chart and searches for it in the output. A boolean
// must change the output.
func TestNoValueIsIgnored(t *testing.T) {
	testenv.Need(t, "helm")
	for _, s := range systems {
		t.Run(s.chart, func(t *testing.T) {
			render(t, "helm lint --strict "+charts+s.chart+s.required)
			values, result := readValues(t, s.valuesFile()), render(t, s.everything())
			if diff := cmp.Diff(sets.KeySet(readValues(t, charts+s.chart+"/values.yaml")), sets.KeySet(values)); diff != "" {
				t.Errorf("values (-chart +test):\n%s", diff)
			}
			eachLeaf("", values, func(path string, value any) {
				if on, ok := value.(bool); ok {
					// An error counts as a change.
					flipped, err := execute(t.Context(), nil, "", s.everything(), fmt.Sprintf("--set=%s=%t", path, !on))
					if err == nil {
						decode(t, flipped)
					}
					if flipped == result {
						t.Errorf("%s has no effect", path)
					}
				} else if !strings.Contains(result, fmt.Sprint(value)) {
					t.Errorf("%s: %v is not in the result", path, value)
				}
			})
		})
	}
}

func readValues(t *testing.T, file string) (values map[string]any) {
	t.Helper()
	text, err := os.ReadFile(file)
	testkit.Must(t, err)
	testkit.Must(t, yaml.UnmarshalStrict(text, &values))
	return values
}

// eachLeaf visits the scalars below value, with their paths in the syntax of --set.
func eachLeaf(path string, value any, visit func(string, any)) {
	switch value := value.(type) {
	case map[string]any:
		for key, child := range value {
			eachLeaf(path+"."+key, child, visit)
		}
	case []any:
		for i, child := range value {
			eachLeaf(fmt.Sprintf("%s[%d]", path, i), child, visit)
		}
	default:
		visit(strings.TrimPrefix(path, "."), value)
	}
}

func TestValues(t *testing.T) {
	testenv.Need(t, "helm")
	const disks, class = "local-static-provisioner", "classes[0].name=a,classes[0].hostDir=/a,classes[0]."
	for _, tc := range []struct{ chart, set, want, wantErr string }{
		{chart: disks, set: "classes=null", want: "kind: DaemonSet"},
		{chart: disks, set: "podLabels=null,nodeSelector=null,securityContext=null,tolerations=null", want: "privileged: true"},
		{chart: disks, set: "removeNodeNotReadyTaint=true", want: "key: sig-storage-local-static-provisioner/agent-not-ready"},
		{chart: disks, set: "directoryClasses[0].name=d,directoryClasses[0].hostDir=/d,directoryClasses[0].reclaimPolicy=Retain", want: "reclaimPolicy: Retain"},
		{chart: disks, set: class + "storageClass=true,classes[0].reclaimPolicy=Retain", want: "reclaimPolicy: Retain"},
		{chart: disks, set: class + "reclaimPolicy=Retain", wantErr: "does not create its StorageClass"},
		{chart: disks, set: class + "storageClass=true,classes[0].reclaimPolicy=retain", wantErr: "must be Delete or Retain"},
		{chart: disks, set: class + "storageClass.reclaimPolicy=Delete,classes[0].reclaimPolicy=Retain", wantErr: "set only one"},
		{chart: disks, set: class + "lostVolumePolicy=DeleteClaim", want: "resources: [pods], verbs: [list, delete]"},
		{chart: disks, set: "classes[0].name=a,classes[0].deviceSelector.rotational=false", want: `path: "/var/lib/holdfast-disks/a"`},
		{chart: disks, set: "directoryClasses[0].name=d,directoryClasses[0].hostDir=/d,directoryClasses[0].aliases={e}", want: `name: "e"`},
		{chart: disks, set: "directoryClasses[0].name=d,directoryClasses[0].hostDir=/d,directoryClasses[0].adoptFrom=/old", want: `mountPath: "/old"`},
		{chart: disks, set: "directoryClasses[0].name=d,directoryClasses[0].hostDir=/d", want: "MY_POD_UID"},
		{chart: disks, set: "directoryClasses[0].name=d,directoryClasses[0].hostDir=/d,directoryClasses[0].quota=Image", want: "mountPropagation: Bidirectional"},
		{chart: disks, set: "privileged=false,directoryClasses[0].name=d,directoryClasses[0].hostDir=/d,directoryClasses[0].quota=Image", wantErr: "needs privileged"},
		{chart: disks, set: class + "volumeMode=block", wantErr: "must be one of 'Filesystem', 'Block'"},
		{chart: disks, set: class + "cleanTimeout=2days", wantErr: "/classes/0/cleanTimeout"},
		{chart: disks, set: "directoryClasses[0].name=d,directoryClasses[0].hostDir=/d,directoryClasses[0].quota=image", wantErr: "/directoryClasses/0/quota"},
		{chart: disks, set: "directoryClasses[0].name=d,directoryClasses[0].hostDir=/d,directoryClasses[0].trashPeriod=0", wantErr: "/directoryClasses/0/trashPeriod"},
		{chart: disks, set: "livenessProbe=null", want: "port: metrics"},
		{chart: disks, set: "enableWindows=true", wantErr: "Linux only"},
		{chart: disks, set: "common.useNodeNameOnly=true", wantErr: "move their keys"},
		{chart: disks, set: "classes[0].name=a", wantErr: "class a needs a hostDir"},
		{chart: disks, set: "classes[0].name=a,classes[0].hostDir=/a,classes[0].mountDir=/dev", wantErr: "taken by another hostDir"},
		{chart: nodeCleanup, set: "storageClassNames={a},csiDrivers={b,c},removeProvisionerFinalizer={b,c}", want: "--remove-provisioner-finalizer=b,c"},
		{chart: nodeCleanup, set: "replicas=1", wantErr: "storageClassNames: list the classes"},
		{chart: metricsServer, set: "revisionHistoryLimit=0", want: "revisionHistoryLimit: 0"},
		{chart: metricsServer, set: "podDisruptionBudget.enabled=true,podDisruptionBudget.maxUnavailable=0", want: "maxUnavailable: 0"},
		{chart: metricsServer, set: "addonResizer.enabled=false,rbac.pspEnabled=false", want: "insecureSkipTLSVerify: true"},
		{chart: metricsServer, set: "replicas=2", want: "--secure-port=10250"},
		{chart: metricsServer, set: "hostNetwork.enabled=true", want: "--secure-port=4443"},
		{chart: metricsServer, set: "hostNetwork.enabled=true,containerPort=4444", want: "hostNetwork: true"},
		{chart: metricsServer, set: "hostNetwork.enabled=true,containerPort=10250", wantErr: "Set containerPort to another port"},
		{chart: metricsServer, set: "hostNetwork.enabled=true,args={--secure-port=10250}", wantErr: "remove --secure-port from args"},
		{chart: metricsServer, set: "networkPolicy.enabled=true,containerPort=4444", want: "{protocol: TCP, port: 4444}"},
		{chart: metricsServer, set: "networkPolicy.enabled=true,networkPolicy.egressPorts=null", wantErr: "list the ports"},
		{chart: metricsServer, set: "networkPolicy.enabled=true,hostNetwork.enabled=true", wantErr: "does not apply to a pod with hostNetwork"},
		{chart: metricsServer, set: "kubeletPinClaim=pins", want: "fsGroup: 1000"},
		{chart: metricsServer, set: "kubeletPinClaim=pins,podSecurityContext.fsGroup=7", want: "fsGroup: 7"},
		{chart: metricsServer, set: "kubeletPinClaim=pins,podSecurityContext=null,securityContext=null", want: "claimName: \"pins\""},
		{chart: metricsServer, set: "kubeletPinClaim=pins,args={--kubelet-insecure-tls}", wantErr: "remove --kubelet-insecure-tls"},
		{chart: metricsServer, set: "apiService.caBundle=PEM", want: "caBundle: UEVN"},
		{chart: metricsServer, set: "tls.type=helm,tls.helm.lookup=false", want: "tls.key: "},
		{chart: metricsServer, set: "tls.type=cert-manager", want: "selfSigned: {}"},
		{chart: metricsServer, set: "tls.type=cert-manager,tls.certManager.existingIssuer.group=other", want: "group: cert-manager.io"},
		{chart: metricsServer, set: "tls.type=cert-manager,tls.certManager.existingIssuer.enabled=true,tls.certManager.existingIssuer.group=null", want: "group: cert-manager.io"},
		{chart: metricsServer, set: "hostUsers=false", want: "hostUsers: false"},
		{chart: metricsServer, set: "tls.type=existingSecret,tls.existingSecret.name=mine", want: "secretName: mine"},
		{chart: metricsServer, set: "tls.type=existingSecret", wantErr: "name the Secret"},
		{chart: metricsServer, set: "tls.type=vault", wantErr: "is none of"},
		{chart: metricsServer, set: "addonResizer.enabled=true", wantErr: "set resources"},
		{chart: metricsServer, set: "rbac.pspEnabled=true", wantErr: "removed PodSecurityPolicy"},
		{chart: metricsServer, set: "serviceMonitor.enabled=true", wantErr: "needs metrics.enabled"},
		{chart: metricsServer, set: "prometheusRule.enabled=true", wantErr: "needs serviceMonitor.enabled"},
		{chart: disks, set: "prometheusRule.enabled=true", wantErr: "needs serviceMonitor.enabled"},
	} {
		t.Run(tc.set, func(t *testing.T) {
			got, err := execute(t.Context(), nil, "", template+tc.chart, "--set="+tc.set)
			if tc.wantErr != "" {
				if err == nil || !strings.Contains(err.Error(), tc.wantErr) {
					t.Errorf("got error %v, want %q", err, tc.wantErr)
				}
				return
			}
			testkit.Must(t, err)
			decode(t, got)
			if !strings.Contains(got, tc.want) {
				t.Errorf("no %q in:\n%s", tc.want, got)
			}
		})
	}
}

// TestUpstreamValues renders forms of values that upstream's chart accepts.
func TestUpstreamValues(t *testing.T) {
	testenv.Need(t, "helm")
	const class = "classes:\n- name: a\n  hostDir: /a\n  storageClass: true\n"
	for name, tc := range map[string]struct{ values, want string }{
		"topologies as a template": {
			class + "  allowedTopologies: |\n    - matchLabelExpressions:\n      - {key: zone, values: [z-{{ .Release.Name }}]}\n", "[z-test]",
		},
		"empty cleaner":  {class + "  blockCleanerCommand: []\n", "hostDir: /a"},
		"read-only root": {"securityContext: {readOnlyRootFilesystem: true}", "mountPath: /run}"},
		"non-root user":  {"securityContext: {runAsUser: 1000000}", `- "1000000"`},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := execute(t.Context(), nil, tc.values, template+"local-static-provisioner --values=-")
			testkit.Must(t, err)
			if decode(t, got); !strings.Contains(got, tc.want) {
				t.Errorf("no %q in:\n%s", tc.want, got)
			}
		})
	}
}

// Under disk pressure a kubelet admits only critical pods, and only the provisioner can erase the volume that has
// filled the disk.
func TestProvisionerIsAdmittedUnderPressure(t *testing.T) {
	testenv.Need(t, "helm", "kubectl")
	for _, line := range []string{systems[0].defaults(), kustomize + systems[0].base} {
		if !strings.Contains(render(t, line), "priorityClassName: system-node-critical") {
			t.Errorf("%s: the pods are not critical", line)
		}
	}
}

// permissions returns what the roles of a manifest grant, as "RESOURCE.GROUP VERB".
func permissions(t *testing.T, manifest string) sets.Set[string] {
	t.Helper()
	var rules []rbacv1.PolicyRule
	objects, _ := decode(t, manifest)
	for _, object := range objects {
		switch role := object.(type) {
		case *rbacv1.ClusterRole:
			rules = append(rules, role.Rules...)
		case *rbacv1.Role:
			rules = append(rules, role.Rules...)
		}
	}
	granted := sets.New[string]()
	for _, rule := range rules {
		for _, one := range validation.BreakdownRule(rule) {
			granted.Insert(strings.TrimSuffix(one.Resources[0]+"."+one.APIGroups[0], ".") + " " + one.Verbs[0])
		}
	}
	return granted
}

// TestRBAC checks that the roles are upstream's plus exactly the table in docs/cluster/install.md, and that
// base and chart agree.
func TestRBAC(t *testing.T) {
	testenv.Need(t, "helm", "kubectl")
	page, err := os.ReadFile("../../../docs/cluster/install.md")
	testkit.Must(t, err)
	for _, s := range systems {
		t.Run(s.base, func(t *testing.T) {
			want := permissions(t, testdata(t, "upstream/"+s.base+".yaml", "${DISKS}", "/mnt"))
			for _, row := range regexp.MustCompile(`(?m)^\| `+s.base+" \\| `([^|]+)` \\| ([a-z, ]+) \\|").FindAllStringSubmatch(string(page), -1) {
				for resource := range strings.SplitSeq(row[1], "`, `") {
					for verb := range strings.SplitSeq(row[2], ", ") {
						want.Insert(resource + " " + verb)
					}
				}
			}
			if diff := cmp.Diff(want, permissions(t, render(t, s.everything()+" --set=rbac.extraRules=null"))); diff != "" {
				t.Errorf("permissions (-documented +granted):\n%s", diff)
			}
			if diff := cmp.Diff(permissions(t, render(t, s.defaults())), permissions(t, render(t, kustomize+s.base))); diff != "" {
				t.Errorf("permissions (-chart +base):\n%s", diff)
			}
		})
	}
}
