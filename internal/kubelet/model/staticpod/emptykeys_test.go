package staticpod

import (
	"encoding/json"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// An edit of an empty value retains the pod's UID and replaces its mirror.
func TestEmptyValuesReachTheMirror(t *testing.T) {
	build := func(metadata string) *corev1.Pod {
		t.Helper()
		written := []byte(`{"metadata": {"name": "web", ` + metadata + `}}`)
		var decoded corev1.Pod
		if err := json.Unmarshal(written, &decoded); err != nil {
			t.Fatal(err)
		}
		pod, err := New(&decoded, written, "n1", SourceFile)
		if err != nil {
			t.Fatal(err)
		}
		return pod
	}
	const (
		plain     = `"labels": {"app": "web"}`
		labelled  = `"labels": {"app": "web", "canary": ""}`
		renamed   = `"labels": {"app": "web", "stable": ""}`
		annotated = plain + `, "annotations": {"canary": ""}`
	)
	versions := []string{plain, labelled, renamed, annotated}
	for _, before := range versions {
		for _, after := range versions {
			old, edited := build(before), build(after)
			if old.UID != edited.UID {
				t.Errorf("the edit from {%s} to {%s} changes the UID", before, after)
			}
			if got, want := Mirrors(MirrorOf(old, "n1", "u"), edited), before == after; got != want {
				t.Errorf("after the edit from {%s} to {%s}, Mirrors = %t, want %t", before, after, got, want)
			}
		}
	}

	for _, version := range versions {
		pod := build(version)
		mirror := MirrorOf(pod, "n1", "u")
		mirror.Labels["injected"] = ""
		if !Mirrors(mirror, pod) {
			t.Errorf("{%s}: a label from another client outdates the mirror", version)
		}
		delete(mirror.Annotations, EmptyKeysAnnotation)
		if !Mirrors(mirror, pod) {
			t.Errorf("{%s}: an upgrade from 0.2.0 outdates the mirror", version)
		}
	}
}
