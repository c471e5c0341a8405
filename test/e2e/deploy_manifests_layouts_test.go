//go:build full

package e2e

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// layouts are the ways to write an application. Each returns the files for its documents.
var layouts = map[string]func(n *node, name string, docs []string) map[string]string{
	"file": func(_ *node, name string, docs []string) map[string]string {
		return map[string]string{name + ".yaml": strings.Join(docs, "")}
	},
	"chart": func(n *node, name string, docs []string) map[string]string {
		return map[string]string{name + ".yaml": n.inlineChart(name, strings.Join(docs, ""))}
	},
	"dir":       func(_ *node, name string, docs []string) map[string]string { return oneFileEach(name+"/"+name, docs) },
	"flat":      func(_ *node, name string, docs []string) map[string]string { return oneFileEach(name, docs) },
	"kustomize": func(_ *node, name string, docs []string) map[string]string { return kustomized(name, docs) },
	"gathered":  func(_ *node, name string, docs []string) map[string]string { return kustomized("all/"+name, docs) },
}

func oneFileEach(prefix string, docs []string) map[string]string {
	files := map[string]string{prefix + ".yaml": docs[0]}
	for i, doc := range docs[1:] {
		files[fmt.Sprintf("%s-%d.yaml", prefix, i)] = doc
	}
	return files
}

func kustomized(dir string, docs []string) map[string]string {
	return map[string]string{dir + "/objects.yaml": strings.Join(docs, ""), dir + "/kustomization.yaml": "resources: [objects.yaml]"}
}

// writeLayouts writes an application in every layout, named after the layout. NAME in docs stands for that name.
func writeLayouts(n *node, docs []string) {
	n.t.Helper()
	files := map[string]string{
		"all/kustomization.yaml":           "resources: [gathered, neighbour]",
		"all/neighbour/kustomization.yaml": "resources: [app.yaml]",
		"all/neighbour/app.yaml":           server("neighbour", mountsData, mountsClaim("neighbour")) + claimOf("neighbour", "1Mi"),
	}
	for i, name := range slices.Sorted(maps.Keys(layouts)) {
		named := slices.Clone(docs)
		for j := range named {
			named[j] = strings.NewReplacer("NAME", name, "NODEPORT", strconv.Itoa(30100+i)).Replace(named[j])
		}
		maps.Copy(files, layouts[name](n, name, named))
	}

	// The agent sees all files at once, however slowly this process runs.
	pid := n.report().PID
	_ = syscall.Kill(pid, syscall.SIGSTOP)
	defer func() { _ = syscall.Kill(pid, syscall.SIGCONT) }()
	for file, text := range files {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(n.root, "manifests", file)), 0o755); err != nil {
			n.t.Fatal(err)
		}
		n.write(file, text)
	}
}

// objectsOfLayouts describes the objects that the layouts define, without what the API allocates.
func objectsOfLayouts(n *node) string {
	return n.kubectl("get", "deployments,services,configmaps", "--field-selector=metadata.name!=kube-root-ca.crt,metadata.name!=kubernetes",
		"-o", `jsonpath={range .items[*]}{.kind} {.metadata.name} {.data} {.spec.ports} {.spec.template}{"\n"}{end}`)
}

// TestLayouts makes the same changes to an application in each layout, and expects the same outcomes.
func TestLayouts(t *testing.T) {
	t.Parallel()
	type app struct{ workload, image, container, service, port, key, claim, job string }
	render := func(a app) []string {
		const uses = "env: [{name: G, valueFrom: {configMapKeyRef: {name: NAME, key: greeting}}}], "
		workload := demoWorkload("Deployment", "NAME", recreate, a.image, "serve", uses+mountsData+", "+a.container, mountsClaim(a.claim))
		return []string{
			strings.Replace(workload, "name: NAME", "name: "+a.workload, 1),
			fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {type: NodePort, selector: {app: NAME}, "+
				"ports: [{port: 80, nodePort: NODEPORT, targetPort: %s}]}}\n", a.service, a.port),
			configMap("NAME", a.key+": hello"),
			claimOf(a.claim, "1Mi"),
			demoWorkload("Job", "NAME-migrate", "", demoImage, "echo, "+a.job, "envFrom: [{configMapRef: {name: NAME}}]", "restartPolicy: Never"),
		}
	}
	good := app{workload: "NAME", image: demoImage, service: "NAME", port: "8080", key: "greeting", claim: "NAME", job: "one"}
	const broken = "command: [/absent]"

	n := newIsolatedHost(t).startNode(t)
	expect := func(n *node, state, cause string) {
		t.Helper()
		for name := range layouts {
			n.awaitState(name, state, cause)
		}
	}
	writeLayouts(n, render(good))
	expect(n, "Good", "")
	before := objectsOfLayouts(n)

	for _, change := range []struct {
		name         string
		edit         func(*app)
		state, cause string
	}{
		{"a port and an unpublished image", func(a *app) { a.port, a.image = "9090", absentImage }, "Held", "lastest"},
		{"a mistyped key", func(a *app) { a.key = "greting" }, "Held", `no key "greeting"`},
		{"a rename and an unpublished image", func(a *app) { a.workload, a.image = "NAME-server", absentImage }, "Held", "-server"},
		{"a move to an empty claim", func(a *app) { a.claim = "NAME-data" }, "Held", "empty claim"},
		{"a port and a missing command", func(a *app) { a.port, a.container = "9090", broken }, "RolledBack", "/absent"},
		{"a migration and a missing command", func(a *app) { a.job, a.container = "two", broken }, "Failed", "/absent"},
	} {
		t.Log(change.name)
		edited := good
		change.edit(&edited)
		writeLayouts(n, render(edited))
		expect(n, change.state, change.cause)
		if change.state == "Failed" {
			continue
		}
		for name := range layouts {
			n.waitForApp(name, "Command:[]")
		}
		if diff := cmp.Diff(before, objectsOfLayouts(n)); diff != "" {
			t.Fatalf("the objects after %s (-want +got):\n%s", change.name, diff)
		}
	}

	// The correction renames the workload, and hands its node port over.
	good.job, good.workload, good.service = "two", "NAME-server", "NAME-http"
	fresh := newIsolatedHost(t).startNode(t)
	writeLayouts(n, render(good))
	writeLayouts(fresh, render(good))
	expect(n, "Good", "")
	expect(fresh, "Good", "")
	if diff := cmp.Diff(objectsOfLayouts(fresh), objectsOfLayouts(n)); diff != "" {
		t.Errorf("the objects (-fresh +edited):\n%s", diff)
	}
	n.eventually("no problem is left", n.hasErrors())
}
