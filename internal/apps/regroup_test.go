package apps

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
)

// inputOf returns the input for words of the form FILE=KIND/NAME@VERSION. A ConfigMap has the key VERSION, which
// a Deployment of that version needs from the ConfigMap "settings".
func inputOf(t *testing.T, words string) *input {
	t.Helper()
	templates := map[string]string{
		"ConfigMap": "{apiVersion: v1, kind: ConfigMap, metadata: {name: NAME, labels: {version: VERSION}}, data: {VERSION: x}}",
		"Service":   "{apiVersion: v1, kind: Service, metadata: {name: NAME}, spec: {type: LoadBalancer, ports: [{port: VERSION}]}}",
		"Deployment": `{apiVersion: apps/v1, kind: Deployment, metadata: {name: NAME, labels: {version: VERSION}}, spec: {selector: {matchLabels: {a: b}},
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i, env: [{name: V, valueFrom: {configMapKeyRef: {name: settings, key: VERSION}}}]}]}}}}`,
	}

	var set manifestdir.Set
	for word := range strings.FieldsSeq(words) {
		file, rest, _ := strings.Cut(word, "=")
		kind, rest, _ := strings.Cut(rest, "/")
		name, version, _ := strings.Cut(rest, "@")
		result := apikinds.NewParser().Parse(file+".yaml", []byte(strings.NewReplacer("NAME", name, "VERSION", version).Replace(templates[kind])))
		if len(result.Problems) > 0 {
			t.Fatal(result.Problems)
		}
		if strings.HasPrefix(file, "common/") { // it would otherwise join its only user
			result.Documents[0].Meta().SetAnnotations(map[string]string{grouping.Annotation: "common"})
		}
		set.Documents = append(set.Documents, result.Documents...)
	}
	return newInput(set, true)
}

func setMode(a *application, mode revision.State) {
	a.Mode = mode
	a.run = savedRunState(mode)
}

// follow gives a controller new input, and puts the sources of the named applications on trial.
func follow(c *Controller, in *input, names ...string) {
	c.setInput(in)
	for name, a := range c.apps {
		if a.run == confirming {
			a.run = following
		}
		if a.source == nil {
			continue
		}
		a.desired = &revision.Revision{Documents: a.source.Documents}
		if slices.Contains(names, name) {
			a.Apply(new(*a.desired), &rollout.Trial{}, time.Time{})
			a.Active.Describe(a.Active.Documents)
		}
	}
}

// running returns a controller whose applications are all good.
func running(t *testing.T, words string) *Controller {
	c, in := New(Config{}), inputOf(t, words)
	follow(c, in, slices.Collect(maps.Values(in.owners))...)
	c.each(func(a *application) { a.Accept() })
	return c
}

func TestRegroup(t *testing.T) {
	const before = "shop/a=Deployment/web@v1 shop/b=Deployment/db@v1 blog=Deployment/blog@v1"
	for name, tc := range map[string]struct {
		after   string
		noPrune bool
		want    string
	}{
		"a renamed directory":        {after: "store/a=Deployment/web@v1 store/b=Deployment/db@v1", want: "store: db@v1 web@v1"},
		"renamed and edited":         {after: "store/a=Deployment/web@v2", want: "store: db@v1 web@v1"},
		"every object is renamed":    {after: "shop/a=Deployment/site@v2", want: "shop: db@v1 web@v1"},
		"a split":                    {after: "web=Deployment/web@v2 db=Deployment/db@v1", want: "db: db@v1, web: web@v1"},
		"a merge":                    {after: "blog/a=Deployment/web@v1 blog/b=Deployment/blog@v1", want: "blog: blog@v1 web@v1"},
		"a new application":          {after: "wiki=Deployment/wiki@v1", want: "wiki: "},
		"gone while nothing may end": {noPrune: true, want: "blog: blog@v1, shop: db@v1 web@v1"},
	} {
		t.Run(name, func(t *testing.T) {
			c := running(t, before)
			in := inputOf(t, tc.after)
			in.prune = !tc.noPrune
			follow(c, in)

			var apps []string
			for _, a := range c.sorted() {
				var docs []string
				for _, d := range a.documents() {
					docs = append(docs, d.Key.Name+"@"+d.Meta().GetLabels()["version"])
				}
				slices.Sort(docs)
				apps = append(apps, fmt.Sprintf("%s: %s", a.name, strings.Join(docs, " ")))
			}
			if got := strings.Join(apps, ", "); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestRetained(t *testing.T) {
	const before = "web/a=Deployment/web@v1 web/b=ConfigMap/extra@v1 common/a=ConfigMap/settings@v1"
	for name, tc := range map[string]struct{ after, onTrial, good, want string }{
		"a removed object, on trial":   {after: "web/a=Deployment/web@v1 common/a=ConfigMap/settings@v1", onTrial: "web", want: "extra"},
		"a removed object, once good":  {after: "web/a=Deployment/web@v1 common/a=ConfigMap/settings@v1", good: "web"},
		"the key of a held change":     {after: "web/a=Deployment/web@v2 common/a=ConfigMap/settings@v2", good: "common", want: "settings[v1]"},
		"the key of a fallback":        {after: "web/a=Deployment/web@v2 common/a=ConfigMap/settings@v2", good: "common", onTrial: "web", want: "extra settings[v1]"},
		"a key that both have renamed": {after: "web/a=Deployment/web@v2 common/a=ConfigMap/settings@v2", good: "common web"},
		"the object of a held change":  {after: "web/a=Deployment/web@v2", want: "settings"},
		"a removed application":        {after: "web/a=Deployment/web@v1 web/b=ConfigMap/extra@v1"},
	} {
		t.Run(name, func(t *testing.T) {
			c := running(t, before)
			follow(c, inputOf(t, tc.after), strings.Fields(tc.onTrial+" "+tc.good)...)
			for name := range strings.FieldsSeq(tc.good) {
				c.apps[name].Accept()
			}

			desired := desiredObjects(c.sorted(), c.input)
			var retained []string
			for key := range desired.Frozen {
				retained = append(retained, key.Name)
			}
			for key, names := range desired.RetainedKeys {
				retained = append(retained, fmt.Sprint(key.Name, names))
			}
			if got := strings.Join(retained, " "); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestSuccessorByPort(t *testing.T) {
	const old = "shop/a=Deployment/shop@v1 shop/b=Service/shop@80 "
	for port, want := range map[string]bool{"80": true, "81": false} {
		renamed := "store/a=Deployment/store@v2 store/b=Service/store@" + port
		c := running(t, old)
		follow(c, inputOf(t, old+renamed)) // removed files remain for a moment
		follow(c, inputOf(t, renamed))
		if got := c.apps["store"].Active != nil; got != want {
			t.Errorf("port %s: continues the old application: got %v, want %v", port, got, want)
		}
	}
}

func TestPausedApplicationIsNotRemoved(t *testing.T) {
	c := running(t, "shop=Deployment/web@v1")
	for _, mode := range []revision.State{revision.Paused, ""} {
		setMode(c.apps["shop"], mode)
		follow(c, inputOf(t, ""))
		if got, want := len(desiredObjects(c.sorted(), c.input).Documents) > 0, mode == revision.Paused; got != want {
			t.Fatalf("mode %q: retained: got %v, want %v", mode, got, want)
		}
	}
}

func TestStoppedApplicationReturnsStopped(t *testing.T) {
	c := running(t, "shop=Deployment/web@v1")
	setMode(c.apps["shop"], revision.Stopped)
	follow(c, inputOf(t, ""))
	follow(c, inputOf(t, "shop=Deployment/web@v1"))
	if got := c.apps["shop"].Mode; got != revision.Stopped {
		t.Errorf("got the mode %q, want Stopped", got)
	}
}

// The documents of a renamed file linger for a moment beside those of the new file.
func TestRenameOfFileAndWorkload(t *testing.T) {
	c := running(t, "old=Deployment/old@v1 old=Service/port@80")
	record := c.apps["old"].Record

	both := inputOf(t, "old=Deployment/old@v1 new=Deployment/new@v1 new=Service/port@80")
	for i := range both.applications {
		both.applications[i].Settling = true
	}
	follow(c, both)
	follow(c, inputOf(t, "new=Deployment/new@v1 new=Service/port@80"))
	if got := c.apps["new"]; got.Record != record || len(got.documents()) != 2 {
		t.Errorf("the new application has the documents %v, want the record of the old one", got.documents())
	}
}

func TestMoveWaitsForRest(t *testing.T) {
	const edited = "shop=Deployment/web@v2 shop=ConfigMap/added@v2 blog/a=Deployment/blog@v1"
	moved := strings.ReplaceAll(edited, "shop=", "blog/b=")
	for name, disturb := range map[string]func(shop, blog *application){
		"on trial":            func(_, _ *application) {},
		"rolled back":         func(shop, _ *application) { shop.RollBack(shop.Fallback, time.Time{}) },
		"stopped":             func(shop, _ *application) { shop.Accept(); setMode(shop, revision.Stopped) },
		"the other is paused": func(shop, blog *application) { shop.Accept(); setMode(blog, revision.Paused) },
	} {
		t.Run(name, func(t *testing.T) {
			c := running(t, "shop=Deployment/web@v1 blog/a=Deployment/blog@v1")
			follow(c, inputOf(t, edited), "shop")
			shop, blog := c.apps["shop"], c.apps["blog"]
			disturb(shop, blog)
			sources := shop.desired.Digest() + blog.desired.Digest()

			follow(c, inputOf(t, moved))
			if c.apps["shop"] != shop || shop.desired.Digest()+blog.desired.Digest() != sources {
				t.Fatal("the move has changed the source of an application")
			}

			c.each(func(a *application) { a.Accept(); a.Forget(); setMode(a, "") })
			follow(c, inputOf(t, moved))
			if c.apps["shop"] != nil || len(blog.documents()) < 2 {
				t.Errorf("at rest, blog has only %v", blog.documents())
			}
		})
	}
}

func TestRollbackRetainsWhatHasMovedIn(t *testing.T) {
	c := running(t, "shop=Deployment/web@v1 blog/a=Deployment/blog@v1")
	blog := c.apps["blog"]
	first := blog.Active
	follow(c, inputOf(t, "shop=Deployment/web@v1 blog/a=Deployment/blog@v2"), "blog")
	blog.Accept()
	follow(c, inputOf(t, "blog/b=Deployment/web@v1 blog/a=Deployment/blog@v2"))

	want := running(t, "blog/b=Deployment/web@v1 blog/a=Deployment/blog@v1").apps["blog"].Active
	if got := c.planReturn(blog, first).to; got.Digest() != want.Digest() {
		t.Errorf("got %v, want the old blog beside web", got.Documents)
	}
}

func TestRollbackNamesChangedSharedObject(t *testing.T) {
	c := running(t, "web=Deployment/web@v1 common/a=ConfigMap/settings@v1")
	if got := c.changedElsewhere(c.apps["web"]); got != "" {
		t.Errorf("got %q before any change", got)
	}
	common := c.apps["common"]
	common.Apply(new(*common.desired), &rollout.Trial{}, time.Now())
	if got := c.changedElsewhere(c.apps["web"]); !strings.Contains(string(got), "application common") {
		t.Errorf("got %q, want the owner of the ConfigMap", got)
	}
}

func TestRollbackAfterMerge(t *testing.T) {
	const merged = "infra/a=Deployment/caddy@v2 infra/b=Deployment/dns@v2"
	for edited, want := range map[string]string{"caddy dns": "the last change was one of application dns", "dns caddy": ""} {
		c := running(t, "caddy=Deployment/caddy@v1 dns=Deployment/dns@v1")
		for i, name := range strings.Fields(edited) {
			follow(c, inputOf(t, "caddy=Deployment/caddy@v2 dns=Deployment/dns@v2"), name)
			c.apps[name].Active.Time = time.Unix(int64(i), 0)
			c.apps[name].Accept()
		}
		follow(c, inputOf(t, merged))

		infra := c.apps["infra"]
		if merges := infra.view(c.facts(infra)).Merges; len(merges) != 1 || merges[0].Application != "dns" {
			t.Errorf("got the merges %v, want that of dns", merges)
		}
		_, err := infra.Target("infra", 0, c.facts(infra))
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("after edits of %s: got %v, want %q", edited, err, want)
		}
	}
}
