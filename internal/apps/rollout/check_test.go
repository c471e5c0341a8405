package rollout

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// mounting returns a Deployment for each word of the form NAMESPACE/NAME:CLAIM@DIR,CLAIM@DIR.
func mounting(t *testing.T, words string) []manifest.Document {
	t.Helper()
	var texts []string
	for word := range strings.FieldsSeq(words) {
		workload, claims, _ := strings.Cut(word, ":")
		namespace, name, _ := strings.Cut(workload, "/")

		var mounts, volumes string
		for use := range strings.SplitSeq(claims, ",") {
			claimName, dir, _ := strings.Cut(use, "@")
			mounts += fmt.Sprintf("{name: %s, mountPath: /%s},", claimName, dir)
			volumes += fmt.Sprintf("{name: %s, persistentVolumeClaim: {claimName: %[1]s}},", claimName)
		}
		text := web("app:1", "volumeMounts: ["+mounts+"]", "volumes: ["+volumes+"]")
		texts = append(texts, strings.Replace(text, "name: web", "name: "+name+", namespace: "+namespace, 1))
	}
	return parse(t, texts...)
}

func TestEmptyClaimNamesItsSource(t *testing.T) {
	const (
		notes     = "old/db:rows@data old/web:uploads@data"
		certain   = ", while the data is in "
		uncertain = ", while the edit leaves data behind in "
	)
	for name, tc := range map[string]struct {
		before, after string
		want          []string
	}{
		"another namespace": {
			notes, "new/db:rows@data new/web:uploads@data",
			[]string{"new/rows" + certain + "old/rows", "new/uploads" + certain + "old/uploads"},
		},
		"renamed claims": {
			notes, "old/db:a@data old/web:b@data",
			[]string{"old/a" + certain + "old/rows", "old/b" + certain + "old/uploads"},
		},
		"renamed claims of one workload": {
			"old/db:rows@data,uploads@files", "old/db:b@data,a@files",
			[]string{"old/a" + certain + "old/uploads", "old/b" + certain + "old/rows"},
		},
		"the mount counts more than the name": {notes, "new/db:uploads@data", []string{"new/uploads" + certain + "old/rows"}},
		"a renamed workload":                  {notes, "new/sql:rows@data", []string{"new/rows" + certain + "old/rows"}},
		"everything is renamed":               {notes, "new/sql:a@data", []string{"new/a" + uncertain + "old/rows, old/uploads"}},
		"an unrelated claim":                  {notes, "old/db:rows@data old/cache:a@data", []string{"old/a" + uncertain + "old/uploads"}},
		"an additional claim":                 {notes, notes + " old/cache:a@data", nil},
	} {
		t.Run(name, func(t *testing.T) {
			bound := func(name string) *v1.PersistentVolumeClaim {
				return &v1.PersistentVolumeClaim{
					ObjectMeta: metav1.ObjectMeta{Namespace: "old", Name: name},
					Status:     v1.PersistentVolumeClaimStatus{Phase: v1.ClaimBound},
				}
			}
			cluster := Cluster{Client: fake.NewClientset(bound("rows"), bound("uploads"))}

			var f Findings
			if err := cluster.checkClaims(t.Context(), Edit{Before: mounting(t, tc.before), After: mounting(t, tc.after)}, &f); err != nil {
				t.Fatal(err)
			}

			var got []string
			for _, p := range f.Problems {
				got = append(got, strings.TrimPrefix(p.Message, "it would start on the empty claim "))
			}
			if diff := cmp.Diff(got, tc.want); diff != "" {
				t.Errorf("messages (-got +want):\n%s", diff)
			}
		})
	}
}

func TestRemovedKeyOfSubPath(t *testing.T) {
	site := web("nginx", "volumeMounts: [{name: v, mountPath: /etc/site.conf, subPath: site.conf}]", "volumes: [{name: v, configMap: {name: settings}}]")
	for name, tc := range map[string]struct {
		before, after string
		held          bool
	}{
		"a mistyped key":         {"site.conf: a", "stie.conf: a", true},
		"a new value":            {"site.conf: a", "site.conf: b", false},
		"the key never appeared": {"other: a", "other: b", false},
	} {
		edit := Edit{Before: parse(t, settings(tc.before), site), After: parse(t, settings(tc.after), site), RestartOnChange: true}
		live := edit.Before[0].Object.DeepCopyObject().(*v1.ConfigMap)
		live.Namespace = "default"
		cluster := Cluster{Client: fake.NewClientset(live)}

		var f Findings
		err := cluster.checkNeeds(t.Context(), edit, effect{doc: edit.After[1], replaces: true}, &f)
		if err != nil || (len(f.Problems) > 0) != tc.held {
			t.Errorf("%s: got %v and the error %v, want a problem: %v", name, f.Problems, err, tc.held)
		}
	}
}
