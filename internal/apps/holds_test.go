package apps

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	metadatafake "k8s.io/client-go/metadata/fake"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/test/harness/apptest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A hold's cause is in the edit, or in the node. The latter also holds the commands.
const (
	withEdit    = "edit diff start"
	everyCaller = "edit diff start restart paused update rollback"
	withAgent   = "edit start restart paused update rollback"
)

// TestEveryCallerHolds runs each hold of package preflight through each caller. The callers that a row names must
// report its problem exactly once, and the others must go ahead. If diff goes ahead, it must name the omitted check.
func TestEveryCallerHolds(t *testing.T) {
	for name, tc := range map[string]struct {
		// The edit replaces old by new, and prepare changes the node.
		old, new               string
		prepare                func(*holdNode)
		want, callers, omitted string
	}{
		"nothing is wrong": {},
		"data":             {old: "/data}", new: "/typo}", want: "would start on the empty", callers: withEdit},
		"an image":         {old: "db:1", new: "typo:1", want: "manifest unknown", callers: "edit start", omitted: "pulls"},
		"a port":           {old: "containerPort: 1", new: "containerPort: 1, hostPort: 80", want: "httpd", callers: withEdit},
		"an object":        {old: "value: first", new: "value: rejected", want: "the API rejects it", callers: withEdit},
		"a reference": {want: "settings does not exist", callers: everyCaller, prepare: func(n *holdNode) {
			testkit.Must(n.t, n.api.CoreV1().ConfigMaps("default").Delete(n.t.Context(), "settings", metav1.DeleteOptions{}))
		}},
		"a full store": {want: "accepts no new objects", callers: withAgent, omitted: "the API's database", prepare: func(n *holdNode) {
			n.shortage.Store(&health.Problem{})
		}},
		"admission": {want: "the API would reject the new pod", callers: everyCaller, prepare: func(n *holdNode) {
			n.checks.DryRunPod = func(context.Context, string, *v1.Pod) (*v1.Pod, error) { return nil, apierrors.NewBadRequest("no") }
		}},
		"capacity": {want: "would not fit", callers: everyCaller, prepare: func(n *holdNode) {
			n.serve(n.workload("other", "cpu: 500m", "cpu: 1800m", "/data}", "/other}"))
		}},
		"another writer": {want: "the new pod would wait", callers: everyCaller, prepare: func(n *holdNode) { n.serve(n.workload("other")) }},
		"a hostPath": {want: "films does not exist", callers: everyCaller, prepare: func(n *holdNode) {
			testkit.Must(n.t, os.Rename(n.dir+"/films", n.dir+"/flims"))
		}},
		"a disk": {want: "would wait for a disk", callers: everyCaller, prepare: func(n *holdNode) { n.missingDisk.Store(&health.Problem{}) }},
		"a seccomp profile": {want: "db.json does not exist", callers: everyCaller, prepare: func(n *holdNode) {
			testkit.Must(n.t, os.Remove(n.dir+"/kubelet/seccomp/db.json"))
		}},
		"a root image": {want: "has runAsNonRoot", callers: withAgent, omitted: "the users", prepare: func(n *holdNode) { n.isRoot.Store(true) }},
		"a VOLUME":     {old: "mountPath: /data,", new: "mountPath: /typo,", want: "declares as a VOLUME", callers: "edit start", omitted: "VOLUME directories"},
		"data in a VOLUME": {want: "would lose its files", callers: "edit restart paused update rollback", omitted: "data in those", prepare: func(n *holdNode) {
			testkit.WriteFile(n.t, n.dir+"/volume/table", "precious")
		}},
	} {
		isOmitted := tc.callers != "" && !strings.Contains(tc.callers, "diff")
		if isOmitted && (tc.omitted == "" || !strings.Contains(fmt.Sprint(Unpredicted()), tc.omitted)) {
			t.Errorf("%s: diff omits the check, but names only %q", name, Unpredicted())
		}
		for caller := range strings.FieldsSeq(everyCaller) {
			t.Run(name+"/"+caller, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := startHoldNode(t)
					switch caller {
					case "start":
						testkit.Must(t, n.Stop(t.Context(), "db"))
					case "rollback":
						n.try("edit", n.workload("db", "value: first", "value: second"))
					}
					if tc.prepare != nil {
						tc.prepare(n)
					}

					got := n.try(caller, n.workload("db", cmp.Or(tc.old, "value: first"), cmp.Or(tc.new, "value: second")))
					if !slices.Contains(strings.Fields(tc.callers), caller) {
						if got != "" {
							t.Errorf("got %q, want the change to go ahead", got)
						}
					} else if strings.Count(got, tc.want) != 1 {
						t.Errorf("got %q, want %q once", got, tc.want)
					}
				})
			})
		}
	}
}

// A stopped application has no serving pod to protect, so only its data can hold a start without an edit.
func TestStartWithoutAnEdit(t *testing.T) {
	for missing, wantHeld := range map[string]bool{"films": false, "data": true} {
		synctest.Test(t, func(t *testing.T) {
			n := startHoldNode(t)
			testkit.Must(t, n.Stop(t.Context(), "db"))
			testkit.Must(t, os.Rename(n.dir+"/"+missing, n.dir+"/elsewhere"))
			testkit.Must(t, n.Start(t.Context(), "db"))
			time.Sleep(2 * quietTime)
			if app := n.Applications()[0]; (app.State == string(revision.Held)) != wantHeld {
				t.Errorf("without %s: got %+v, want held: %t", missing, app, wantHeld)
			}
		})
	}
}

// A good revision may have a template that no pod has run, if an earlier agent has accepted it.
func TestNextAgentBeginsNoTrial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t)
		n.stopAgent()
		set, err := n.api.AppsV1().StatefulSets("default").Get(t.Context(), "db", metav1.GetOptions{})
		testkit.Must(t, err)
		set.Spec.UpdateStrategy.Type = appsv1.OnDeleteStatefulSetStrategyType
		set.Status.UpdateRevision = "untried"
		_, err = n.api.AppsV1().StatefulSets("default").Update(t.Context(), set, metav1.UpdateOptions{})
		testkit.Must(t, err)

		n.startAgent(n.cfg)
		n.write(n.workload("db"))
		time.Sleep(2 * quietTime)
		if app := n.Applications()[0]; app.State != string(revision.Good) || app.Pending {
			t.Errorf("got %+v, want a good application", app)
		}
	})
}

// TestEditsOfOneCommit makes two edits that each fit the node alone.
func TestEditsOfOneCommit(t *testing.T) {
	for cpu, want := range map[string]int{"900m": 0, "1200m": 1} {
		for _, caller := range []string{"edit", "diff"} {
			t.Run(cpu+"/"+caller, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := startHoldNode(t, "web")
					// Both checks have read the node before either ends.
					n.checks.DryRunPod = func(context.Context, string, *v1.Pod) (*v1.Pod, error) {
						time.Sleep(time.Second)
						return nil, nil
					}
					got := n.try(caller, n.workload("db", "cpu: 500m", "cpu: "+cpu), n.workload("web", "cpu: 500m", "cpu: "+cpu, "image: db", "image: web"))
					if strings.Count(got, "would not fit") != want {
						t.Errorf("got %q, want %d held", got, want)
					}
				})
			})
		}
	}
}

// An edit of a ConfigMap replaces the pods that use it, so their replacements are checked.
func TestEditOfConfiguration(t *testing.T) {
	for _, caller := range []string{"edit", "diff"} {
		synctest.Test(t, func(t *testing.T) {
			n := startHoldNode(t)
			withSettings := func(data string) []manifest.Document {
				docs := apptest.Parse(t, apptest.Settings(data))
				docs[0].File = "db.yaml"
				return append(docs, n.workload("db"))
			}
			n.write(withSettings("a: first")...)
			time.Sleep(2 * time.Minute)
			testkit.Must(t, os.Rename(n.dir+"/films", n.dir+"/flims"))
			if got := n.try(caller, withSettings("a: second")...); !strings.Contains(got, "could not start") {
				t.Errorf("%s: got %q, want the edit held", caller, got)
			}
		})
	}
}

func TestAdmittedEditHoldsNoEditThatNeedsNoMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startHoldNode(t, "web")
		web := n.workload("web", "spec: {selector", "spec: {replicas: 4, selector", "image: db", "image: web")
		n.write(n.workload("db"), web)
		time.Sleep(2 * quietTime)
		testkit.Must(t, n.Stop(t.Context(), "db"))
		if got := n.try("start", n.workload("db", "value: first", "value: second"), web); got != "" {
			t.Errorf("got %q, want the edit applied", got)
		}
	})
}

func TestHoldOutlastsTheServingPod(t *testing.T) {
	deletePod := func(n *holdNode) error {
		return n.api.CoreV1().Pods("default").Delete(n.t.Context(), "db", metav1.DeleteOptions{})
	}
	for name, interrupt := range map[string]func(*holdNode) error{
		"its deletion": deletePod,
		"a restart": func(n *holdNode) error {
			testkit.Must(n.t, n.Restart(n.t.Context(), "db"))
			return deletePod(n)
		},
		"a stop": func(n *holdNode) error {
			testkit.Must(n.t, n.Stop(n.t.Context(), "db"))
			return n.Start(n.t.Context(), "db")
		},
	} {
		for _, isOnTrial := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/on trial=%t", name, isOnTrial), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					n := startHoldNode(t)
					if isOnTrial {
						n.try("edit", n.workload("db", "value: first", "value: second"))
					}
					n.try("edit", n.workload("db", "/films, type", "/flims, type"))
					testkit.Must(t, interrupt(n))
					time.Sleep(2 * maxBackoff)
					if held := *n.held.Load(); len(held) != 1 {
						t.Errorf("got %v and %+v, want the edit still held", held, n.Applications()[0])
					}
				})
			})
		}
	}
}

func TestDiffCountsTheRoomThatOtherEditsMake(t *testing.T) {
	for cpu, want := range map[string]int{"200m": 0, "400m": 1} {
		synctest.Test(t, func(t *testing.T) {
			n := startHoldNode(t, "web")
			got := n.try("diff", n.workload("db", "cpu: 500m", "cpu: 1700m"), n.workload("web", "cpu: 500m", "cpu: "+cpu, "image: db", "image: web"))
			if strings.Count(got, "would not fit") != want {
				t.Errorf("with %s for web: got %q, want %d held", cpu, got, want)
			}
		})
	}
}

// A holdNode is a real Controller on a node with two CPUs. Its applier only deletes, so pods stay as they are.
type holdNode struct {
	*Controller
	t      *testing.T
	dir    string
	api    *fake.Clientset
	checks *preflight.Checker
	// build is what the registry has for any tag.
	build       atomic.Int32
	isRoot      atomic.Bool
	missingDisk atomic.Pointer[health.Problem]
	shortage    atomic.Pointer[health.Problem]
	held        atomic.Pointer[[]manifest.Problem]
	stopAgent   func()
}

// startHoldNode returns a node on which the application db and some others are good.
func startHoldNode(t *testing.T, others ...string) *holdNode {
	t.Helper()
	node := &v1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node"}}
	node.Status.Allocatable = v1.ResourceList{v1.ResourceCPU: resource.MustParse("2")}
	n := &holdNode{t: t, dir: t.TempDir(), api: fake.NewClientset(node, &v1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "settings"}})}
	testkit.WriteFile(t, n.dir+"/data/table", "precious")
	testkit.WriteFile(t, n.dir+"/films/film", "")
	testkit.WriteFile(t, n.dir+"/kubelet/seccomp/db.json", "")

	cluster := &rollout.Cluster{Client: n.api, PortConflicts: func(_ context.Context, requests []hostport.Request) ([]hostport.Conflict, error) {
		return []hostport.Conflict{{Request: requests[0], Process: "httpd"}}, nil
	}}
	n.checks = preflight.New(preflight.Config{
		Instance:  &instance.Instance{Root: n.dir},
		Cluster:   cluster,
		Disks:     holdImages{n: n},
		DryRun:    n.dryRun,
		DryRunPod: func(context.Context, string, *v1.Pod) (*v1.Pod, error) { return nil, nil },
	}, holdImages{n: n})
	log := slog.New(slog.DiscardHandler)
	n.startAgent(Config{
		Cluster: cluster, Checks: n.checks, Applier: holdApplier{n: n}, Parser: apikinds.NewParser(), Log: log,
		Pins:     pinning.New(pinning.Config{Enabled: true, Kubelet: holdImages{n: n}, Pods: n.api.CoreV1(), Log: log}),
		Metadata: metadatafake.NewSimpleMetadataClient(metadatafake.NewTestScheme()),
		StateDir: n.dir, AppliedFile: n.dir + "/applied.json",
		Report: func(held []manifest.Problem, _ []health.Problem) { n.held.Store(&held) },
	})

	docs := []manifest.Document{n.workload("db")}
	for _, name := range others {
		docs = append(docs, n.workload(name, "image: db", "image: "+name))
	}
	n.serve(docs...)
	n.write(docs...)
	time.Sleep(2 * time.Minute)
	for _, app := range n.Applications() {
		if app.State != string(revision.Good) {
			t.Fatalf("got %+v, want a good application", app)
		}
	}
	return n
}

func (n *holdNode) startAgent(cfg Config) {
	c := New(cfg)
	n.Controller = c
	ctx, cancel := context.WithCancel(n.t.Context())
	done := make(chan error)
	go func() { done <- c.Run(ctx) }()
	n.stopAgent = sync.OnceFunc(func() {
		cancel()
		testkit.Must(n.t, <-done)
	})
	n.t.Cleanup(n.stopAgent)
}

// workload returns a StatefulSet in a file of its name, after replacements in its text.
func (n *holdNode) workload(name string, replacements ...string) manifest.Document {
	n.t.Helper()
	text := fmt.Sprintf(`{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: %s, namespace: default}, spec: {selector: {matchLabels: {a: b}}, template: {
  metadata: {labels: {a: b}}, spec: {securityContext: {runAsNonRoot: true, seccompProfile: {type: Localhost, localhostProfile: db.json}},
  volumes: [{name: data, hostPath: {path: %[2]s/data}}, {name: films, hostPath: {path: %[2]s/films, type: Directory}}],
  containers: [{name: c, image: db:1, ports: [{containerPort: 1}], resources: {requests: {cpu: 500m}},
  env: [{name: V, value: first}], envFrom: [{configMapRef: {name: settings}}],
  volumeMounts: [{name: data, mountPath: /data, readOnly: false}, {name: films, mountPath: /films, readOnly: true}]}]}}}}`, name, n.dir)
	result := apikinds.NewParser().Parse(name+".yaml", []byte("---\n"+strings.NewReplacer(replacements...).Replace(text)))
	if len(result.Problems) > 0 {
		n.t.Fatal(result.Problems)
	}
	return result.Documents[0]
}

// serve creates workloads in the API, each with a ready pod.
func (n *holdNode) serve(docs ...manifest.Document) {
	n.t.Helper()
	for _, d := range docs {
		set := d.Object.(*appsv1.StatefulSet).DeepCopy()
		set.UID = types.UID(set.Name)
		pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: set.Namespace, Name: set.Name, UID: set.UID}, Spec: set.Spec.Template.Spec}
		pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, d.GVK)}
		pod.Spec.NodeName = "node"
		pod.Status.Conditions = []v1.PodCondition{{Type: v1.PodReady, Status: v1.ConditionTrue}}
		pod.Status.ContainerStatuses = []v1.ContainerStatus{{Name: "c", Ready: true, ImageID: n.image().Id}}
		testkit.Must(n.t, n.api.Tracker().Add(set))
		testkit.Must(n.t, n.api.Tracker().Add(pod))
	}
}

func (n *holdNode) write(docs ...manifest.Document) { n.Update(manifestdir.Set{Documents: docs}, true) }

// try attempts a change, and returns why it is held, or "". Only the callers in withEdit use the edited documents.
func (n *holdNode) try(caller string, edited ...manifest.Document) string {
	n.t.Helper()
	ctx := n.t.Context()
	var err error
	var problems []manifest.Problem
	switch caller {
	case "edit", "start":
		n.write(edited...)
		testkit.Must(n.t, n.Start(ctx, "db"))
		time.Sleep(2 * quietTime)
		problems = *n.held.Load()
		if app := n.Applications()[0]; len(problems) == 0 && app.Revision != 2 {
			n.t.Errorf("got %+v, want the edit held or applied", app)
		}
	case "diff":
		records, err := SavedRecords(n.dir, n.cfg.Parser)
		testkit.Must(n.t, err)
		var applied []manifest.Document
		for _, r := range records {
			applied = append(applied, r.Active.Documents...)
		}
		predictions, err := Predict(ctx, n.checks.Config, records, applied, edited, nil)
		testkit.Must(n.t, err)
		for _, p := range predictions {
			problems = slices.Concat(problems, p.Problems, p.Warnings)
		}
	case "update":
		n.build.Add(1)
		_, err = n.UpdateImages(ctx, "db", control.UpdateOptions{})
	case "rollback":
		_, err = n.RollBack(ctx, "db", 1)
	case "paused":
		testkit.Must(n.t, n.Pause(ctx, "db"))
		fallthrough
	default:
		err = n.Restart(ctx, "db")
	}

	if err != nil {
		return err.Error()
	}
	var messages []string
	for _, p := range problems {
		messages = append(messages, p.Object.Name+": "+p.Message)
	}
	return strings.Join(messages, "\n")
}

func (*holdNode) dryRun(_ context.Context, edits []manifest.Edit) (rejections []applier.Rejection, _ error) {
	for _, e := range edits {
		if bytes.Contains(e.New.Written, []byte(`"rejected"`)) {
			problem := e.New.Problem(manifest.ReasonNotApplied, "", "the API rejects it", "")
			rejections = append(rejections, applier.Rejection{Key: e.New.Key, Problems: []manifest.Problem{problem}})
		}
	}
	return rejections, nil
}

func (n *holdNode) image() *runtimeapi.Image {
	image := &runtimeapi.Image{Id: fmt.Sprintf("sha256:%064d", n.build.Load())}
	if !n.isRoot.Load() {
		image.Uid = &runtimeapi.Int64Value{Value: 1000}
	}
	return image
}

type (
	holdApplier struct {
		objectApplier
		n *holdNode
	}
	holdImages struct {
		simImages
		n *holdNode
	}
)

func (holdApplier) Update(applier.Desired)           {}
func (holdApplier) Reconciled() <-chan struct{}      { return nil }
func (holdApplier) IsApplied(manifest.Document) bool { return true }
func (holdApplier) IsFrozen(manifest.Key) bool       { return false }

func (h holdApplier) Delete(ctx context.Context, key manifest.Key) error {
	if err := h.n.api.CoreV1().Pods(key.Namespace).Delete(ctx, key.Name, metav1.DeleteOptions{}); err != nil {
		return err
	}
	return h.n.api.AppsV1().StatefulSets(key.Namespace).Delete(ctx, key.Name, metav1.DeleteOptions{})
}

func (h holdImages) PrefetchImage(_ context.Context, r pinning.Request) (*runtimeapi.Image, error) {
	if strings.HasPrefix(r.Container.Image, "typo") {
		return nil, errNoSuchImage
	}
	return h.n.image(), nil
}

func (h holdImages) LocalImage(context.Context, string) (*runtimeapi.Image, error) {
	return h.n.image(), nil
}

// The methods below make holdImages a [preflight.Agent] and a [preflight.Disks].

func (h holdImages) AwaitedHostDisk(context.Context, string, string) *health.Problem {
	return h.n.missingDisk.Load()
}

func (holdImages) AwaitedClaimDisk(context.Context, *v1.PersistentVolume, *v1.PersistentVolumeClaim, string) *health.Problem {
	return nil
}

func (holdImages) ImageVolumes(context.Context, string) ([]string, error) {
	return []string{"/data"}, nil
}

func (h holdImages) Shortage() *health.Problem { return h.n.shortage.Load() }

func (h holdImages) ImageData(_ context.Context, pod *v1.Pod) []datacheck.ImageData {
	if _, err := os.Stat(h.n.dir + "/volume"); err != nil {
		return nil
	}
	return []datacheck.ImageData{{Container: pod.Spec.Containers[0].Name, Path: "/volume", Dir: h.n.dir + "/volume"}}
}
