package statusapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// The generated nodes have the namespaces "shop" and "payroll". Every text that "shop" must not see contains
// "payroll" or "private", which stands for the host.
const (
	own     = "shop"
	other   = "payroll"
	private = "/private"
)

// filled returns a value in which every string is text, and every list has one element. A field that is added to a
// report is thus tested without a change here.
func filled[T any](text string) (value T) {
	var fill func(reflect.Value)
	fill = func(v reflect.Value) {
		switch {
		case !v.CanSet():
		case v.Kind() == reflect.String:
			v.SetString(text)
		case v.Kind() == reflect.Pointer:
			v.Set(reflect.New(v.Type().Elem()))
			fill(v.Elem())
		case v.Kind() == reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
			fill(v.Index(0))
		case v.Kind() == reflect.Struct:
			for _, field := range v.Fields() {
				fill(field)
			}
		}
	}
	fill(reflect.ValueOf(&value).Elem())
	return value
}

// A world is a generated node, with the texts that the namespace "shop" must see of it.
type world struct {
	*rand.Rand
	report control.Report
	want   []string
}

func generate(random *rand.Rand) *world {
	w := &world{Rand: random, report: filled[control.Report](private)}
	r := &w.report
	r.Node, r.Version, r.Applications = "n1", "v1", nil
	source := &r.Sources[0]
	source.Name, source.State = control.SourceGit, control.SourceFailing
	source.Repository.Ref, source.Repository.Applied.Name, source.Repository.Rejected.Name = "main", "a1", "b2"

	for _, code := range []health.Code{health.BackupFailed, health.BackupIncomplete, health.HostPathNotBackedUp, health.ResourcePressure, health.OutOfMemory} {
		p := filled[health.Problem]("Deployment payroll/db writes " + private)
		p.Code, p.Severity, p.File, p.Field = code, health.Error, "", pick(w, "", private)
		p.Object = pick(w, health.Node("n1"), health.Object{Kind: "Host"})
		w.addProblem(p)
	}
	w.addApplication("payroll-first", other)
	for i := range w.IntN(6) {
		namespaces := pick(w, []string{own}, []string{other}, []string{other, own})
		name := namespaces[0]
		if len(namespaces) > 1 {
			name = "both"
		}
		w.addApplication(fmt.Sprint(name, "-", i), namespaces...)
	}
	return w
}

func pick[T any](w *world, choices ...T) T { return choices[w.IntN(len(choices))] }

// addProblem adds a problem to one of the lists that a report has.
func (w *world) addProblem(p health.Problem) {
	r := &w.report
	source := &r.Sources[0]
	if w.IntN(4) == 0 {
		r.Past = append(r.Past, control.PastProblem{Problem: p})
		return
	}
	list := pick(w, &r.Problems, &r.Warnings, &r.Silenced)
	*list = append(*list, p)
	if p.File != "" {
		list = pick(w, &source.Problems, &source.Repository.Applied.Problems, &source.Repository.Rejected.Problems)
		*list = append(*list, p)
	}
}

func (w *world) addApplication(name string, namespaces ...string) {
	r := &w.report
	// What is said about a shared application as a whole may be about either namespace.
	owner, file := namespaces[0], "git:"+name+".yaml"
	app := filled[control.Application](owner)
	app.Name, app.Namespaces, app.Files, app.State = name, namespaces, []string{file}, pick(w, appstatus.Good, appstatus.Held)
	app.HostPaths, app.Mounts = []string{private + "/" + name}, filled[[]control.Mount](private)
	app.HostVolumes[0].Path, app.RenameOf, app.Merges[0].Application = private, other, other
	app.History[0].Commit, app.History[0].Outcome = "a1", appstatus.Good
	app.Workloads, app.Services, app.Claims = nil, nil, nil
	if w.IntN(3) == 0 {
		app.Files = append(app.Files, "git:kustomization.yaml") // Applications can share a file.
	}

	// A HelmChart may be in the namespace of neither its release nor its readers.
	chart := health.Object{Kind: "HelmChart", Namespace: pick(w, own, "kube-system"), Name: owner + "-chart-of-" + name}
	w.addObject(chart, file)
	for i, object := range []health.Object{{}, control.ApplicationObject(name), chart} {
		w.addProblemOf(object, file, owner, fmt.Sprint("problem ", i, " of ", name))
	}
	r.Downloads = append(r.Downloads, control.Download{Image: owner + "-image-of-" + name, Applications: []string{name, "payroll-first"}})

	for _, namespace := range namespaces {
		w.addWorkload(&app, namespace)
	}
	if owner == own {
		w.want = append(w.want, "shop-image-of-"+name, chart.Name)
	}
	r.Applications = append(r.Applications, app)
}

// addWorkload adds a Deployment with its pod, Service and claim.
func (w *world) addWorkload(app *control.Application, namespace string) {
	r := &w.report
	name, file := namespace+"-of-"+app.Name, app.Files[0]
	if len(app.Namespaces) > 1 && w.IntN(2) == 0 {
		file = "git:" + name + ".yaml"
		app.Files = append(app.Files, file)
	}
	object := func(kind string) health.Object { return health.Object{Kind: kind, Namespace: namespace, Name: name} }
	app.Workloads = append(app.Workloads, object("Deployment"))
	app.Services = append(app.Services, object("Service"))
	app.Claims = append(app.Claims, namespace+"/"+name)

	workload, pod, service := filled[control.Workload](namespace), filled[control.Pod](namespace), filled[control.Service](namespace)
	workload.Name, pod.Name, service.Name = "workload-"+name, "pod-"+name, "service-"+name
	workload.Message, pod.Message = w.reference(), w.reference()
	r.Workloads, r.Pods, r.Services = append(r.Workloads, workload), append(r.Pods, pod), append(r.Services, service)
	r.Backups.Volumes = append(r.Backups.Volumes, control.VolumeBackup{Name: namespace + "/backup-" + name, Source: "backups.paths: " + private})
	if namespace == own {
		w.want = append(w.want, `"name":"`+app.Name+`"`, "Deployment shop/"+name, file, workload.Name, pod.Name, service.Name, "backup-"+name)
	}

	for _, kind := range []string{"Deployment", "Service", "PersistentVolumeClaim"} {
		w.addObject(object(kind), file)
		w.addProblemOf(object(kind), pick(w, "", file), namespace, "problem of "+kind+" "+name)
	}
}

func (w *world) addObject(o health.Object, file string) {
	source := &w.report.Sources[0]
	source.Objects = append(source.Objects, control.SourceObject{Kind: o.Kind, Namespace: o.Namespace, Name: o.Name, Place: file + ":1"})
}

// addProblemOf adds a problem whose texts belong to owner. Its message or its remedy may go on about others.
func (w *world) addProblemOf(object health.Object, file, owner, message string) {
	p := filled[health.Problem](owner)
	p.Code, p.Severity, p.Object, p.File, p.Message, p.Text = health.RolledBack, health.Error, object, file, owner+" "+message, private
	if owner == own {
		w.want = append(w.want, p.Message)
	}
	switch w.IntN(3) {
	case 0:
		p.Message += ": " + w.reference()
		p.Pod, p.Log.Tail = other, other
	case 1:
		p.Hint = shellword.Remedyf("%s", pick(w, w.reference(), "copy /opt/private/examples/traefik.yaml"))
	}
	w.addProblem(p)
}

// reference returns a text that names another namespace or the host, as the node's messages do.
func (w *world) reference() string {
	return pick(w,
		"port 80 is already used by Service payroll/web", "port 80 is already used by Service payroll-without-pods/web",
		"waiting until pod payroll/db-0 has stopped, because it can still write "+private, "the data of payroll/db is there",
		"it belongs to application payroll-first, which has changed too", "it is already defined in git:payroll-first.yaml:3.",
		`cannot open "`+private+`/volumes/a": no such file`,
	)
}

func wantNoLeak(t *testing.T, text string) {
	t.Helper()
	for _, word := range []string{other, private} {
		if i := strings.Index(text, word); i >= 0 {
			t.Fatalf("the namespace sees %q: %s", word, text[max(i-200, 0):min(i+100, len(text))])
		}
	}
}

func TestNamespaceSeesAllOfItsOwnAndNothingElse(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	for range 500 {
		w := generate(random)
		r := InNamespace(&w.report, own)
		data, err := json.Marshal(r)
		testkit.Must(t, err)

		wantNoLeak(t, string(data))
		for _, text := range w.want {
			if !strings.Contains(string(data), text) {
				t.Fatalf("the namespace does not see %q: %s", text, data)
			}
		}
	}
}

func TestFailuresElsewhereAreNoAllClear(t *testing.T) {
	db := health.ParseObject("Deployment payroll/db")
	r := InNamespace(&control.Report{
		Applications: []control.Application{
			{Name: "both", State: appstatus.Held, Namespaces: []string{other, own}, Files: []string{"both.yaml"}},
			{Name: "good", State: appstatus.Good, Namespaces: []string{other, own}, Files: []string{"good.yaml"}},
		},
		Problems: []health.Problem{
			{Code: health.ManifestNotApplied, File: "both.yaml", Object: db},
			{Code: health.CrashLoop, Object: db},
			{Code: health.BackupOverdue, Object: health.Object{Kind: "Host"}, Field: "/srv/payroll"},
			{Code: health.RuntimeDown, Object: health.Node("n1")},
		},
		Warnings: []health.Problem{{Code: health.StatusIncomplete, Severity: health.Warning, Object: health.Node("n1")}},
	}, own)

	var got []string
	for _, p := range r.Problems {
		got = append(got, p.Key().String())
	}
	if want := []string{"ManifestNotApplied Application both", "RuntimeDown Node n1"}; !slices.Equal(got, want) || r.Incomplete() == nil {
		t.Errorf("got %q and the warnings %v, want %q and an incomplete report", got, r.Warnings, want)
	}
}

func TestMessagesAreCutAtForeignNames(t *testing.T) {
	s := newScope(&control.Report{
		RootDir:      "/var/lib/holdfast",
		Applications: []control.Application{{Name: "db", Namespaces: []string{other}}, {Name: "web", Namespaces: []string{own}, Files: []string{"payroll/web.yaml"}}},
	}, own)
	for text, want := range map[string]string{
		"port 80/TCP is already used by Service payroll/web": "port 80/TCP is already used by Service …",
		"Secret key is in namespace payroll":                 withheld,
		`see "holdfast logs db -n payroll"`:                  withheld,
		"/var/lib/holdfast/pods/1 is busy":                   withheld,
		"port 80/TCP is already used by Service shop/web":    "",
		"container db cannot start: open /data/db":           "",
		"cannot pull image library/nginx:1.2":                "",
		`see "holdfast logs pod/db -n shop"`:                 "",
		"payroll/web.yaml:3: unknown field":                  "",
	} {
		if got := s.cut(text); got != want && (want != "" || got != text) {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

// listedApplications has only the methods that the API serves.
type listedApplications struct {
	allApplications

	items []control.Application
}

func (a listedApplications) Applications() []control.Application { return a.items }
func (listedApplications) NextReport() <-chan struct{}           { return nil }

func (a listedApplications) List(context.Context) ([]control.Application, error) { return a.items, nil }

func TestEveryRequestOfANamespaceIsNarrowed(t *testing.T) {
	w := generate(rand.New(rand.NewPCG(1, 0)))
	w.addApplication("shop-last", own)
	fetches := 0
	handler := Handler(Config{
		Status: func(context.Context, bool) Status {
			return Status{Report: w.report, Summaries: filled[[]appstatus.Summary](other), Disks: []lifecycle.Status{{Path: private, Claim: "shop/db"}}}
		},
		Report:          func(context.Context, bool) control.Report { return w.report },
		Outline:         func() control.Report { return w.report },
		MayReadLogs:     func(context.Context, string) bool { return true },
		Downloads:       func() control.Downloads { return w.report.Downloads },
		Applications:    func() (control.Applications, error) { return listedApplications{items: w.report.Applications}, nil },
		FetchRepository: func(context.Context, string) error { fetches++; return errors.New("cannot reach " + private) },
	})
	get := func(target string) string {
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), http.MethodGet, target, nil))
		return response.Body.String()
	}

	for query, want := range map[string]string{
		"": "shop-last", "?request=/report": "shop-last", "?request=/downloads": "shop-last", "?request=/applications/list": "shop-last",
		"?request=/applications/watch": "shop-last", "?request=/repository/fetch": "ask the node's owner", "?request=/applications/stop": "only the control socket",
	} {
		got := get(PathOf(own) + query)
		wantNoLeak(t, got)
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %q", query, got, want)
		}
	}
	if got := get(PathOf("empty") + "?request=/repository/fetch"); fetches != 1 {
		t.Errorf("a namespace without applications made the node fetch its repository: %s", got)
	}
	if got := get(Path + "?request=/report"); !strings.Contains(got, other) {
		t.Errorf("the whole node's report is narrowed: %s", got)
	}
}
