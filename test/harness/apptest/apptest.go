// Package apptest has the short manifests with which the tests of internal/apps describe applications.
package apptest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Parse returns the documents of app.yaml, which has the texts. It fails the test if one is invalid.
func Parse(t *testing.T, texts ...string) []manifest.Document {
	t.Helper()
	if len(texts) == 0 {
		return nil
	}
	result := apikinds.NewParser().Parse("app.yaml", []byte("---\n"+strings.Join(texts, "\n---\n")+"\n"))
	if len(result.Problems) > 0 {
		t.Fatal(result.Problems)
	}
	return result.Documents
}

// Web returns the Deployment web, with additional fields of its container and its pod.
func Web(image, container, pod string) string {
	return fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: %q, %s}], %s}}}}`, image, container, pod)
}

// Settings returns the ConfigMap settings.
func Settings(data string) string {
	return "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {" + data + "}}"
}

// Fields for [Web]. Claim is for the pod, and the others are for the container.
const (
	Mount        = "volumeMounts: [{name: v, mountPath: /v}]"
	Claim        = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]"
	UsesGreeting = "env: [{name: G, valueFrom: {configMapKeyRef: {name: settings, key: greeting}}}]"
)
