package preflight

import (
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/runtimehost"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCheckObstacles(t *testing.T) {
	db := func(container, pod string) string {
		return strings.Replace(web("web:1", container, pod), "spec: {", "spec: {strategy: {type: Recreate}, ", 1)
	}
	profile := func(name string) string {
		return "securityContext: {seccompProfile: {type: Localhost, localhostProfile: " + name + "}}"
	}
	class := func(handler string) string {
		return "\n---\n{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: new}, handler: " + handler + "}"
	}
	subPath := func(source string) string {
		return db("env: [{name: D, valueFrom: "+source+"}], volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(D)}]", "volumes: [{name: v, emptyDir: {}}]")
	}
	const (
		fromSettings = "{configMapKeyRef: {name: settings, key: dir}}"
		installer    = "initContainers: [{name: i, image: i, volumeMounts: [{name: v, mountPath: /v}]}], volumes: [{name: v, hostPath: {path: /var/lib/kubelet/seccomp}}]"
	)

	for name, tc := range map[string]struct{ after, want string }{
		"a profile":                 {db("", profile("present.json")), ""},
		"a missing profile":         {db("", profile("typo.json")), "web: the seccomp profile typo.json does not exist"},
		"the old pod serves":        {web("web:1", "", profile("typo.json")), ""},
		"the edit installs it":      {db(profile("new.json"), installer), ""},
		"a handler":                 {db("", "runtimeClassName: new") + class("runc"), ""},
		"a missing handler":         {db("", "runtimeClassName: new") + class("typo"), "web: has no handler typo"},
		"a handler's program":       {db("", "runtimeClassName: crun"), "web: /nonexistent/crun"},
		"a sysctl":                  {db("", "securityContext: {sysctls: [{name: net.core.somaxconn, value: '1'}]}"), "web: forbidden sysctl"},
		"a variable":                {subPath(fromSettings) + "\n---\n" + settings("dir: a"), ""},
		"an empty variable":         {subPath(fromSettings) + "\n---\n" + settings("dir: ''"), "web: could not start"},
		"a variable that comes yet": {subPath("{fieldRef: {fieldPath: status.podIP}}"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := edit(t, db("", ""), tc.after)
			n := servingNode(r.Before...)
			n.Instance.Root = t.TempDir()
			testkit.WriteFile(t, n.Instance.KubeletDir()+"/seccomp/present.json", "")
			n.Settings.RuntimeHandlers = []runtimehost.Handler{{Name: "crun", Binary: "/nonexistent/crun"}}
			n.node.Status.RuntimeHandlers = []v1.NodeRuntimeHandler{{Name: "runc"}, {Name: "crun"}}
			n.objects = append(n.objects, &nodev1.RuntimeClass{ObjectMeta: metav1.ObjectMeta{Name: "crun"}, Handler: "crun"})
			n.wantHold(t, r, tc.want)
		})
	}
}

func TestTwoApplicationsRenameAKeyTogether(t *testing.T) {
	user := func(key string) []manifest.Document {
		env := "env: [{name: V, valueFrom: {configMapKeyRef: {name: settings, key: " + key + "}}}]"
		return parse(t, strings.Replace(web("web:1", env, ""), "spec: {", "spec: {strategy: {type: Recreate}, ", 1))
	}
	for pendingKey, want := range map[string]string{"new": "", "old": `settings: has no key "old"`} {
		r := edit(t, settings("old: v"), settings("new: v"))
		r.RestartOnChange = true
		r.Others = user(pendingKey)
		servingNode(slices.Concat(r.Before, user("old"))...).wantHold(t, r, want)
	}
}
