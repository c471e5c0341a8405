package e2e

import (
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// write writes a manifest as an editor does, by renaming a temporary file.
func (n *node) write(name, content string) {
	n.t.Helper()
	dir := filepath.Join(n.root, "manifests")
	tmp := filepath.Join(dir, "."+filepath.Base(name)+".swp")
	err := os.WriteFile(tmp, []byte(content), 0o644)
	if err == nil {
		err = os.Rename(tmp, filepath.Join(dir, name))
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

// remove deletes a file from the manifest directory.
func (n *node) remove(name string) {
	n.t.Helper()
	if err := os.Remove(filepath.Join(n.root, "manifests", name)); err != nil {
		n.t.Fatal(err)
	}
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
