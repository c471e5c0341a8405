package rollout

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// documents returns the documents of app.yaml for words of the form KIND/NAME@VERSION.
func documents(t *testing.T, words string) []manifest.Document {
	t.Helper()
	const pod = "template: {metadata: {labels: {a: b}}, spec: {restartPolicy: %s, containers: [{name: c, image: i}]}}"
	const deletesClaims = "persistentVolumeClaimRetentionPolicy: {whenScaled: Delete, whenDeleted: Delete}, " +
		"volumeClaimTemplates: [{metadata: {name: d}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]"
	bodies := map[string]string{
		"ConfigMap":             "apiVersion: v1",
		"PersistentVolumeClaim": "apiVersion: v1, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}",
		"Deployment":            "apiVersion: apps/v1, spec: {selector: {matchLabels: {a: b}}, " + fmt.Sprintf(pod, "Always") + "}",
		"StatefulSet":           "apiVersion: apps/v1, spec: {selector: {matchLabels: {a: b}}, " + fmt.Sprintf(pod, "Always") + ", " + deletesClaims + "}",
		"ResourceQuota":         "apiVersion: v1",
		"LimitRange":            "apiVersion: v1",
		"NetworkPolicy":         "apiVersion: networking.k8s.io/v1, spec: {podSelector: {}}",
		"Job":                   "apiVersion: batch/v1, spec: {" + fmt.Sprintf(pod, "Never") + "}",
	}
	var text strings.Builder
	for word := range strings.FieldsSeq(words) {
		kind, rest, _ := strings.Cut(word, "/")
		name, version, _ := strings.Cut(rest, "@")
		fmt.Fprintf(&text, "---\n{kind: %s, metadata: {name: %s, labels: {version: %q}}, %s}\n", kind, name, version, bodies[kind])
	}
	result := apikinds.NewParser().Parse("app.yaml", []byte(text.String()))
	if len(result.Problems) > 0 {
		t.Fatal(result.Problems)
	}
	return result.Documents
}

// describe is the inverse of documents, in alphabetical order.
func describe(docs []manifest.Document) string {
	var words []string
	for _, d := range docs {
		words = append(words, d.Key.Kind+"/"+d.Key.Name+"@"+d.Meta().GetLabels()["version"])
	}
	slices.Sort(words)
	return strings.Join(words, " ")
}

func TestRestore(t *testing.T) {
	for name, tc := range map[string]struct{ good, failed, want string }{
		"changes are undone":         {"ConfigMap/a@1 Deployment/a@1", "ConfigMap/a@2 Deployment/a@2", "ConfigMap/a@1 Deployment/a@1"},
		"a removed object returns":   {"ConfigMap/a@1 Deployment/a@1", "Deployment/a@2", "ConfigMap/a@1 Deployment/a@1"},
		"an added object is removed": {"Deployment/a@1", "ConfigMap/a@2 Deployment/a@2", "Deployment/a@1"},
		"a rename is undone":         {"Deployment/a@1", "Deployment/b@2", "Deployment/a@1"},
		"a claim does not shrink":    {"PersistentVolumeClaim/a@1", "PersistentVolumeClaim/a@2", "PersistentVolumeClaim/a@2"},
		"both claims of a rename":    {"PersistentVolumeClaim/a@1", "PersistentVolumeClaim/b@2", "PersistentVolumeClaim/a@1 PersistentVolumeClaim/b@2"},
		"a change of kind is undone": {"StatefulSet/a@1", "Deployment/a@2", "StatefulSet/a@1"},
		"restrictions are removed":   {"Deployment/a@1", "Deployment/a@2 LimitRange/a@2 NetworkPolicy/a@2 ResourceQuota/a@2", "Deployment/a@1"},
		"no Job runs again":          {"Job/a@1", "Job/b@2", "Job/b@2"},
	} {
		t.Run(name, func(t *testing.T) {
			if diff := cmp.Diff(tc.want, describe(Restore(documents(t, tc.good), documents(t, tc.failed)))); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestRestoreRetainsClaims(t *testing.T) {
	for failed, want := range map[string]string{"StatefulSet/a@2": "Retain", "StatefulSet/a@1": "Delete"} {
		d := Restore(documents(t, "StatefulSet/a@1"), documents(t, failed))[0]
		saved, err := apikinds.NewParser().Restore(d.File, d.Line, d.Written)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range []manifest.Document{d, saved} {
			if got := d.Object.(*appsv1.StatefulSet).Spec.PersistentVolumeClaimRetentionPolicy.WhenScaled; string(got) != want {
				t.Errorf("whenScaled after %s: got %s, want %s", failed, got, want)
			}
		}
	}
}

func TestMayInterfere(t *testing.T) {
	const hostPort = "ports: [{containerPort: 80, hostPort: 80}]"
	const service = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: %s, ports: [{port: 80}]}}"
	for text, want := range map[string]bool{
		web("web:1", "", ""):              false,
		settings("a: b"):                  false,
		fmt.Sprintf(service, "ClusterIP"): false,
		fmt.Sprintf(service, "NodePort"):  true,
		web("web:1", hostPort, ""):        true,
		web("web:1", mount, claim):        true,
	} {
		if got := mayInterfere(parse(t, text)[0]); got != want {
			t.Errorf("got %v, want %v for %s", got, want, text)
		}
	}
}

func TestRemovedWorkloadStaysWhileAServiceLeadsToIt(t *testing.T) {
	service := func(name, kind, app string) string {
		return fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {type: %s, selector: {app: %s}, ports: [{port: 80}]}}", name, kind, app)
	}
	public, internal := service("web", "LoadBalancer", "web"), service("internal", "ClusterIP", "web")
	for name, tc := range map[string]struct {
		before, after []string
		wantStay      bool
	}{
		"it has no Service":           {nil, nil, true},
		"its Service is renamed":      {[]string{public}, []string{service("www", "LoadBalancer", "www")}, false},
		"its Service selects another": {[]string{public}, []string{service("web", "LoadBalancer", "www")}, false},
		"the new Service selects it":  {[]string{public}, []string{service("www", "LoadBalancer", "web")}, true},
		"a removed Service stays":     {[]string{public, internal}, nil, true},
	} {
		e := Edit{Before: parse(t, append(tc.before, web("web:1", "", ""))...), After: parse(t, tc.after...)}
		if _, isPruned := Find(e.InTheWay(), e.Before[len(e.Before)-1].Key); isPruned == tc.wantStay {
			t.Errorf("%s: the workload stays: got %t, want %t", name, !isPruned, tc.wantStay)
		}
	}
}

func TestRemovedBindingStaysOnlyForTheApplicationsPods(t *testing.T) {
	const binding = "{apiVersion: rbac.authorization.k8s.io/v1, kind: %s, metadata: {name: b}, roleRef: {kind: ClusterRole, name: edit}, subjects: [%s]}"
	const podAccount = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: db}}"
	const userAccount = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: ann, namespace: holdfast-accounts}}"
	for _, kind := range []string{"RoleBinding", "ClusterRoleBinding"} {
		for subject, wantStay := range map[string]bool{
			"{kind: ServiceAccount, namespace: default, name: default}": true,
			"{kind: ServiceAccount, namespace: default, name: ann}":     false,
			"{kind: ServiceAccount, namespace: other, name: default}":   false,
			"{kind: User, name: default}":                               false,

			"{kind: ServiceAccount, namespace: default, name: db}":   true,
			"{kind: ServiceAccount, namespace: other, name: db}":     false,
			"{kind: User, name: 'system:serviceaccount:default:db'}": true,
			"{kind: Group, name: 'system:serviceaccounts'}":          true,
			"{kind: Group, name: 'system:serviceaccounts:default'}":  true,
			"{kind: Group, name: developers}":                        false,

			"{kind: ServiceAccount, namespace: holdfast-accounts, name: ann}": false,
			"{kind: Group, name: 'system:serviceaccounts:holdfast-accounts'}": false,
		} {
			e := Edit{
				Before: parse(t, web("web:1", "", ""), podAccount, userAccount, fmt.Sprintf(binding, kind, subject)),
				After:  parse(t, web("web:2", "", ""), podAccount, userAccount),
			}
			if stays := len(e.InTheWay()) == 0; stays != wantStay {
				t.Errorf("the %s of %s stays: got %t, want %t", kind, subject, stays, wantStay)
			}
		}
	}
}
