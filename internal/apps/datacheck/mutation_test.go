package datacheck

import (
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const everyVolume = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: app, namespace: default}
spec:
  ordinals: {start: 1}
  selector: {matchLabels: {a: b}}
  volumeClaimTemplates: [{metadata: {name: own}, spec: {` + claimSpec + `}}]
  template:
    metadata: {labels: {a: b}}
    spec:
      containers:
      - name: c
        image: IMAGE
        volumeMounts:
        - {name: claim, mountPath: /data, readOnly: false}
        - {name: shared, mountPath: /part, subPath: part}
        - {name: host, mountPath: /host}
        - {name: host, mountPath: /logs, subPathExpr: $(POD)}
        - {name: nfs, mountPath: /nfs}
        - {name: own, mountPath: /own}
      volumes:
      - {name: claim, persistentVolumeClaim: {claimName: rows, readOnly: false}}
      - {name: shared, persistentVolumeClaim: {claimName: shared}}
      - {name: host, hostPath: {path: /HOST/files, type: DirectoryOrCreate}}
      - {name: nfs, nfs: {server: nas, path: /export}}
`

// TestEveryVolumeField changes or removes each field of a workload in turn. The data must still be mounted, or
// the edit is held, or a warning names the data.
func TestEveryVolumeField(t *testing.T) {
	parser := apikinds.NewParser()
	for _, image := range []string{"app", "db"} { // without and with a VOLUME
		n := newDataNode(t, strings.Replace(everyVolume, "IMAGE", image, 1))
		var original any
		testkit.Must(t, yaml.Unmarshal(n.applied[0].Written, &original))

		outcomes := map[string]int{}
		for change, mutant := range mutations(original) {
			text, err := json.Marshal(mutant)
			testkit.Must(t, err)
			parsed := parser.Parse("app.yaml", text)
			if len(parsed.Problems) > 0 || len(parsed.Documents) == 0 {
				continue // an invalid file holds its application
			}

			// The owner defines every claim that the workload names, so that none is missing.
			after := string(text) + "\n---\n"
			for key := range rollout.ClaimsOf(parsed.Documents) {
				after += claimDoc(key.Namespace+"/"+key.Name, "")
			}
			outcome := n.outcome(n.check(History{}, after))
			verdict, _, _ := strings.Cut(outcome, ":")
			outcomes[verdict]++

			had, has := sourcesByPath(n.applied[0]), sourcesByPath(parsed.Documents[0])
			for at, source := range had {
				isNamed := strings.Contains(outcome, strings.ReplaceAll(source, n.host, "/HOST")+" at "+at)
				isMounted := slices.ContainsFunc(slices.Collect(maps.Values(has)), func(other string) bool { return strings.HasPrefix(source+"/", other+"/") })
				if !isMounted && verdict != "held" && !isNamed {
					t.Errorf("%s, %s: %s is gone from %s, and the outcome is %q", image, change, source, at, outcome)
				}
			}
			if maps.Equal(had, has) && verdict != "applied" {
				t.Errorf("%s, %s: all data is in place, but the outcome is %q", image, change, outcome)
			}
		}
		if len(outcomes) != 3 {
			t.Errorf("%s: got the outcomes %v, want all three", image, outcomes)
		}
	}
}

// sourcesByPath describes the persistent mounts of a mutant of everyVolume, without the code under test.
func sourcesByPath(d manifest.Document) map[string]string {
	set := d.Object.(*appsv1.StatefulSet)
	volumes := map[string]string{}
	for _, v := range set.Spec.Template.Spec.Volumes {
		switch {
		case v.PersistentVolumeClaim != nil:
			volumes[v.Name] = "claim " + d.Key.Namespace + "/" + v.PersistentVolumeClaim.ClaimName
		case v.HostPath != nil:
			volumes[v.Name] = "hostPath " + v.HostPath.Path
		case v.NFS != nil:
			volumes[v.Name] = "NFS export " + v.NFS.Server + ":" + v.NFS.Path
		}
	}
	var first int32
	if set.Spec.Ordinals != nil {
		first = set.Spec.Ordinals.Start
	}
	for _, template := range set.Spec.VolumeClaimTemplates {
		volumes[template.Name] = fmt.Sprintf("claim %s/%s-%s-%d", d.Key.Namespace, template.Name, set.Name, first)
	}

	sources := map[string]string{}
	for _, m := range set.Spec.Template.Spec.Containers[0].VolumeMounts {
		if source := volumes[m.Name]; source != "" {
			sources[m.MountPath] = path.Join(source, m.SubPath, m.SubPathExpr)
		}
	}
	return sources
}

// mutations iterates over copies of a JSON value with one change each, and describes the change.
func mutations(value any) iter.Seq2[string, any] {
	all := map[string]any{}
	switch value := value.(type) {
	case string:
		all[" is mistyped"] = value + "x"
	case bool:
		all[" is negated"] = !value
	case float64:
		all[" is raised"] = value + 1
	case []any:
		for i, item := range value {
			all[fmt.Sprintf("[%d] is removed", i)] = slices.Delete(slices.Clone(value), i, i+1)
			for change, mutant := range mutations(item) {
				all[fmt.Sprintf("[%d]%s", i, change)] = slices.Replace(slices.Clone(value), i, i+1, mutant)
			}
		}
	case map[string]any:
		edit := func(change, key string, mutant any) {
			edited := maps.Clone(value)
			edited[key] = mutant
			all["."+key+change] = edited
		}
		for key, field := range value {
			edit(" is removed", key, nil) // a volume without a source is an emptyDir
			for change, mutant := range mutations(field) {
				edit(change, key, mutant)
			}
		}
		if value["mountPath"] != nil {
			edit(" is set", "subPath", "sub")
			edit(" is set", "subPathExpr", "$(NODE)")
		}
	}
	return maps.All(all)
}
