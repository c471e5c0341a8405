//go:build full

package e2e

import (
	"strings"
	"testing"
)

const (
	mouseDefinition = `---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: mice.run.example.com}
spec:
  group: run.example.com
  scope: Namespaced
  names: {kind: Mouse, plural: mice}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
`
	mouse = "---\n{apiVersion: run.example.com/v1, kind: Mouse, metadata: {name: m}}\n"
)

// TestRunDoesNotHang gives "holdfast run" input that would wait forever, or for an
// object that is not served yet.
func TestRunDoesNotHang(t *testing.T) {
	t.Parallel()
	pod := oneContainer("input", `args: [echo, ran]`)
	withVolume := func(source string) string {
		return oneContainer("volume", `args: [echo], volumeMounts: [{name: v, mountPath: /v}]`) + "  volumes: [{name: v, " + source + "}]\n"
	}
	const variable = "app:${TAG}"
	runCases(t, map[string]runCase{
		"a variable in the image": {manifest: strings.Replace(pod, "demo:latest", variable, 1), code: 120, stderr: []string{"spec.containers[0].image", "not expanded"}},
		"a variable in a Job": {
			manifest: strings.Replace(oneJob("variable", "", `args: [echo]`), "demo:latest", variable, 1), code: 120, stderr: []string{"spec.template.spec.containers[0].image"},
		},
		"millibytes":          {manifest: oneContainer("memory", `resources: {limits: {memory: 512m}}`), code: 120, stderr: []string{"512Mi"}},
		"a relative hostPath": {manifest: withVolume(`hostPath: {path: data}`), code: 120, stderr: []string{"not an absolute path"}},
		"a missing hostPath":  {manifest: withVolume(`hostPath: {path: /nonexistent/data, type: Directory}`), code: 123, stderr: []string{"/nonexistent/data"}},
		"a missing Secret":    {manifest: withVolume(`secret: {secretName: none}`), code: 123, stderr: []string{"not found"}},
		"a missing claim":     {manifest: withVolume(`persistentVolumeClaim: {claimName: none}`), code: 122, stderr: []string{"claim none does not exist"}},
		"an unknown storage class": {
			manifest: withVolume(`ephemeral: {volumeClaimTemplate: {spec: {storageClassName: foreign, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}`),
			code:     122, stderr: []string{"foreign"},
		},
		"a hostPath of another type": {manifest: withVolume(`hostPath: {path: /dev/null, type: Directory}`), code: 123, stderr: []string{"/dev/null"}},
		"a claim that will be bound": {
			manifest: withVolume(`ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}`), stdout: "\n",
		},
		"another node":                 {manifest: pod + "  nodeName: other\n", code: 122, stderr: []string{`"other" is not this node`}},
		"another scheduler":            {manifest: pod + "  schedulerName: other\n", code: 120, stderr: []string{"only the default scheduler"}},
		"an undefined kind":            {manifest: pod + strings.Replace(mouse, "run.example", "none.example", 1), code: 120, stderr: []string{"CustomResourceDefinition"}},
		"a kind that the file defines": {manifest: pod + mouse + mouseDefinition, stdout: "ran\n"},
	})
}
