package e2e

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"text/template"
	"time"

	"github.com/holdfast-dev/holdfast/test/fakes/imageregistry"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestOwnerBasics is the short path of TestOwner. It has plain manifests and charts on one node.
func TestOwnerBasics(t *testing.T) {
	t.Parallel()
	o := newOwner(t, "cache", "site")
	for _, s := range basicOwnerSteps() {
		o.perform(s)
	}
}

// An owner runs real programs from the shortest manifests, on a node with default settings, while clients
// write to the databases.
type owner struct {
	*node
	host     *isolatedHost
	registry *imageregistry.Registry
	// registryAddress is the beginning of the names of its images.
	registryAddress string
	apps            []*ownerApp
	serial          int
}

// An ownerStep is something that the owner does to the node, or to all applications. It updates their expected state.
type ownerStep struct {
	name string
	do   func(*owner)
}

func basicOwnerSteps() []ownerStep {
	return []ownerStep{
		{"restart", (*owner).restartApps},
		{"edit-setting", (*owner).editSettings},
		{"delete-pod", (*owner).deletePods},
	}
}

// valuesPlaceholder stands for the values in ownerApp.chart.
const valuesPlaceholder = "<values>"

// newOwner returns an owner whose applications serve. Those named in charts are installed as charts.
func newOwner(t *testing.T, charts ...string) *owner {
	t.Helper()
	host := newIsolatedHost(t)
	apps := ownerApps(t, host.lan, t.TempDir()) // before the node, so that the directory outlives its pod
	o := &owner{node: host.startNode(t), host: host, apps: apps, serial: 100}
	o.registryAddress = o.startRegistry()

	for _, a := range apps {
		if slices.Contains(charts, a.Name) {
			a.chart = o.namedChart(a.Name, a.Name, a.manifest, "values: "+valuesPlaceholder)
		}
		a.Repository = o.registryAddress + "/" + a.Name
		a.build = o.publish(a)
		o.writeValues(a, a.appValues)
		if a.client != nil {
			testkit.Run(t, a.client.run)
		}
	}
	o.verify()
	return o
}

func (o *owner) perform(s ownerStep) {
	o.t.Helper()
	o.t.Logf("%s step %s", time.Now().Format(time.TimeOnly), s.name)
	s.do(o)
	o.verify()
}

// next returns a number that no setting, name or image has had.
func (o *owner) next() string {
	o.serial++
	return strconv.Itoa(o.serial)
}

// startRegistry serves images on the host's loopback, from which a node pulls without any setting. The
// bandwidth and the number of pulls are limited.
func (o *owner) startRegistry() (address string) {
	o.t.Helper()
	listener, err := testenv.ListenIn(o.t.Context(), string(o.host.host))
	if err != nil {
		o.t.Fatal(err)
	}
	o.registry = imageregistry.New()
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: o.registry}}
	server.Start()
	o.t.Cleanup(server.Close)
	return listener.Addr().String()
}

// publish points the application's tag at a new build of its image.
func (o *owner) publish(a *ownerApp) (build string) {
	o.t.Helper()
	build = o.next()
	image := a.image
	image.Refs = []string{a.Repository + ":" + a.Tag}
	image.Env = append(slices.Clone(image.Env), "BUILD="+build)
	a.digests[build] = o.registry.Push(o.t, path.Base(a.Repository), a.Tag, archiveOf(o.t, image))
	return build
}

// writeValues writes the application's file, and leaves its expected state unchanged.
func (o *owner) writeValues(a *ownerApp, values appValues) {
	o.t.Helper()
	content, err := a.render(values)
	if err != nil {
		o.t.Fatal(err)
	}
	o.write(a.file, content)
}

func (a *ownerApp) render(values appValues) (string, error) {
	if a.chart != "" {
		encoded, err := json.Marshal(values)
		return strings.Replace(a.chart, valuesPlaceholder, string(encoded), 1), err
	}
	var out strings.Builder
	err := template.Must(template.New(a.Name).Parse(a.manifest)).Execute(&out, map[string]any{"Values": values})
	return out.String(), err
}

// edit changes the values of each application, and expects the new ones to run.
func (o *owner) edit(change func(*ownerApp)) {
	o.t.Helper()
	for _, a := range o.apps {
		change(a)
		a.rolledBack = false
		o.writeValues(a, a.appValues)
	}
}

// replace calls action for each application, and expects its container to be replaced.
func (o *owner) replace(action func(*ownerApp)) {
	o.expectNewContainers()
	for _, a := range o.apps {
		action(a)
	}
}

func (o *owner) expectNewContainers() {
	for _, a := range o.apps {
		a.replaced = a.container
	}
}

func (o *owner) restartApps() {
	o.replace(func(a *ownerApp) { o.holdfast("restart", o.nameOf(a)) })
}

func (o *owner) editSettings() {
	o.edit(func(a *ownerApp) { a.Setting = o.next() })
}

func (o *owner) deletePods() {
	o.replace(func(a *ownerApp) { o.kubectl("delete", "pod", "--selector=app="+a.Label, "--wait=false") })
}
