package e2e

import (
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

const demoImage = "holdfast.local/demo:latest"

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

// demoWorkload returns a workload of one container, "main". container and pod are further fields.
func demoWorkload(kind, name, spec, image, args, container, pod string) string {
	template := fmt.Sprintf(`template: {metadata: {labels: {app: %s}}, spec: {terminationGracePeriodSeconds: 0,
    containers: [{name: main, image: %q, imagePullPolicy: IfNotPresent, args: [%s], %s}], %s}}`, name, image, args, container, pod)
	group := "batch"
	switch kind {
	case "CronJob":
		template = "jobTemplate: {spec: {" + template + "}}"
	case "Job":
	default:
		group, template = "apps", template+", selector: {matchLabels: {app: "+name+"}}"
	}
	return fmt.Sprintf("---\n{apiVersion: %s/v1, kind: %s, metadata: {name: %s}, spec: {%s, %s}}\n", group, kind, name, template, spec)
}

// annotated adds an annotation to the first document.
func annotated(docs, annotation string) string {
	return strings.Replace(docs, "metadata: {", "metadata: {annotations: {"+annotation+"}, ", 1)
}

// podsOfApp returns the pods with a label app that are not being deleted.
func (n *node) podsOfApp(app string) []v1.Pod {
	n.t.Helper()
	pods, err := n.podsOf("default", "app="+app)
	if err != nil {
		n.t.Fatal(err)
	}
	return slices.DeleteFunc(pods, func(pod v1.Pod) bool { return pod.DeletionTimestamp != nil })
}

// waitForApp waits until all pods of an application are ready and have the texts in their spec. It
// returns their containers.
func (n *node) waitForApp(app string, texts ...string) (ids string) {
	n.t.Helper()
	n.eventually(app+" is ready", func() error {
		pods := n.podsOfApp(app)
		if len(pods) == 0 {
			return errors.New("no pod")
		}
		ids = ""
		for _, pod := range pods {
			isReady := func(c v1.PodCondition) bool { return c.Type == v1.PodReady && c.Status == v1.ConditionTrue }
			if !slices.ContainsFunc(pod.Status.Conditions, isReady) {
				return fmt.Errorf("status of %s: %+v", pod.Name, pod.Status)
			}
			if err := containsAll(pod.Spec.String(), texts...); err != nil {
				return err
			}
			ids += containers(&pod)
		}
		return nil
	})
	return ids
}

// inlineChart returns a HelmChart whose chart has one template. spec holds further fields.
func (n *node) inlineChart(name, template string, spec ...string) string {
	n.t.Helper()
	return n.namedChart("app", name, template, spec...)
}

// namedChart is inlineChart for a chart that has a name of its own.
func (n *node) namedChart(chart, name, template string, spec ...string) string {
	n.t.Helper()
	source := n.t.TempDir()
	if err := os.Mkdir(filepath.Join(source, "templates"), 0o755); err != nil {
		n.t.Fatal(err)
	}
	writeFile(n.t, source+"/Chart.yaml", "{apiVersion: v2, name: "+chart+", version: 1.0.0}")
	writeFile(n.t, source+"/templates/app.yaml", template)
	archive := base64.StdEncoding.EncodeToString(readBytes(n.t, n.packageChart(source)))
	return fmt.Sprintf("---\n{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: %s}, spec: {chartContent: %s, %s}}\n",
		name, archive, strings.Join(spec, ", "))
}

// packageChart packages a chart with the bundled Helm, and returns the archive in a directory of its own.
func (n *node) packageChart(source string, flags ...string) (archive string) {
	n.t.Helper()
	dir := n.t.TempDir()
	n.env = append(n.env, "HELM_CACHE_HOME="+n.t.TempDir(), "HELM_CONFIG_HOME="+n.t.TempDir(), "HELM_DATA_HOME="+n.t.TempDir())
	n.holdfast(append([]string{"helm", "package", source, "--destination", dir}, flags...)...)
	return glob(n.t, filepath.Join(dir, "*.tgz"))[0]
}

// awaitState waits until an application has come to rest in a state, with a text in its message.
func (n *node) awaitState(name, state, text string) {
	n.t.Helper()
	n.eventually(fmt.Sprintf("application %s is %s", name, state), func() error {
		apps, err := control.NewClient(n.openInstance().ControlSocket()).Applications(n.t.Context())
		if err != nil {
			return err
		}
		i := slices.IndexFunc(apps, func(app control.Application) bool { return app.Name == name })
		if i < 0 {
			return fmt.Errorf("got only %+v", apps)
		}
		if app := apps[i]; app.State != state || app.Pending || !strings.Contains(app.Message, text) {
			return fmt.Errorf("got %+v", app)
		}
		return nil
	})
}

// TestRevisions breaks an application in a file, and one in a chart.
func TestRevisions(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	write := func(container, extra string) {
		app := func(name string) string {
			return annotated(demoWorkload("Deployment", name, "strategy: {type: Recreate}", demoImage, "serve", container, ""), "holdfast.dev/progress-deadline: 5s")
		}
		n.write("file.yaml", app("file"))
		n.write("chart.yaml", n.inlineChart("chart", app("chart")+extra))
	}
	write("", "")
	n.waitForApp("file")
	n.waitForApp("chart")

	// The API compresses an object of this size, which Helm's rollback must delete.
	write("command: [/absent]", "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: large}, data: {k: '{{ repeat 200000 `x` }}'}}\n")
	for _, name := range []string{"file", "chart"} {
		n.awaitState(name, "RolledBack", "Deployment default/"+name)
		n.waitForApp(name, "Command:[]")
	}
	if got := n.kubectl("get", "configmaps"); strings.Contains(got, "large") {
		t.Errorf("an object of the failed revision is left:\n%s", got)
	}
}
