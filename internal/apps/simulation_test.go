package apps

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// histories returns the number of histories. With the race detector, each takes several times as long.
func histories(t *testing.T) uint64 {
	count := "200"
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		count = "100"
	}
	n, err := strconv.ParseUint(cmp.Or(os.Getenv("HOLDFAST_HISTORIES"), count), 10, 64)
	testkit.Must(t, err)
	return n
}

// TestSimulation takes the real Controller through random histories in simulated time. The documents, the
// checks, the verdicts, the pins and the encoding of the records are real too. Charts are not simulated.
//
//	simowner_test.go   the events of a history, and the repair that must end it well
//	simrules_test.go   the rules that each step must obey
//	simdata_test.go    the same for volumes and ports
//	simmove_test.go    moves of two volumes, and the commands for single workloads
//	simagent_test.go   the agent, which can be killed before any write, with its applier and store
//	simnode_test.go    pods, images and the registry; simapi_test.go: the API; simadmission_test.go: its rejections
//	stories_test.go    written histories on the same node, which show the rules for data
//
// A failure prints its history, and -run 'TestSimulation/^17$' repeats the events of one.
// Only the first 200 exist, unless HOLDFAST_HISTORIES sets their number; CI runs 2,000.
func TestSimulation(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(800)) // the heap is small, so collections would be frequent
	seed := testkit.Seed(t)
	s := newSimulation(t)

	ran := 0
	for history := range histories(t) {
		t.Run(strconv.FormatUint(history, 10), func(t *testing.T) {
			ran++
			synctest.Test(t, func(t *testing.T) { s.newWorld(t, rand.New(rand.NewPCG(seed, history))).run() })
		})
	}
	t.Logf("histories by what they have triggered: %v", s.triggered)
	for _, text := range triggers() {
		if ran >= 100 && s.triggered[text] == 0 {
			t.Errorf("no history has triggered %q", text)
		}
	}
}

const (
	eventsPerHistory = 10
	// tick is the step of the simulated node. It is odd, so that ticks do not coincide with the agent's timers.
	tick = 1009 * time.Millisecond
	// longPause outlasts a trial, and the backoff of a first retry.
	longPause = 320 * tick
	// A container crashes if its command or its setting is wrong.
	right, wrong = "right", "wrong"
)

// A simulation is what all histories share.
type simulation struct {
	parser *manifest.Parser
	// parsed has the documents of each text, because parsing would take most of the time.
	parsed map[string][]manifest.Document
	dir    string
	events []event
	// triggered counts the histories in which a problem had one of the [triggers].
	triggered map[string]int
}

func newSimulation(t *testing.T) *simulation {
	t.Helper()
	s := &simulation{parser: apikinds.NewParser(), dir: t.TempDir(), parsed: map[string][]manifest.Document{}, triggered: map[string]int{}}
	for _, e := range events() {
		s.events = append(s.events, slices.Repeat([]event{e}, e.weight)...)
	}

	for _, dir := range []string{"shop/" + original, "shop/" + unrelated, "wiki/" + original, "wiki/" + unrelated} {
		testkit.WriteFile(t, filepath.Join(s.dir, dir, "table"), dir) // the sizes differ, so neither is a copy
	}
	for _, name := range []string{"shop", "wiki"} {
		(&simApp{w: &world{simulation: s, t: t}, name: name}).resetDisks()
	}
	return s
}

// A world is the node of one history.
type world struct {
	*simulation
	t                          *testing.T
	automatic, restartOnChange bool
	// host is nil unless the history is a story.
	host *storyHost

	// mu guards the fields below. The test's goroutine holds it except while it waits for the agent.
	mu           sync.Mutex
	rand         *rand.Rand
	agent        *simAgent
	apps         []*simApp
	applied      map[manifest.Key][]byte
	registryDown bool
	portsEdited  bool
	trace        []string
	triggers     sets.Set[string]
}

// A simApp is an application of a ConfigMap and a Deployment, which have its name.
type simApp struct {
	w         *world
	name, tag string
	// A stateful application has volumes, a worker, the strategy Recreate and no probe. Any other is the opposite.
	stateful bool
	// declaresVolume is set if its images have a VOLUME at dataPath.
	declaresVolume bool
	policy         rollout.Policy
	ownPort        int

	files, previousFiles files
	invalid, absent      bool
	// command is the one that the owner is running.
	command string

	images     []*simImage
	localTag   *simImage
	config     *v1.ConfigMap
	deployment *appsv1.Deployment
	// worker is a second Deployment. It has no replicas, so only its existence is modeled.
	worker   *appsv1.Deployment
	pods     []*simPod
	podCount int
	// writesAtStart and writesAtExit say when its program writes without a client.
	writesAtStart, writesAtExit bool
	// disks counts the moves.
	disks int
	// story replaces the volumes in files if the history is a story.
	story storyFiles

	ledger
}

// files are the values that the owner edits.
type files struct {
	version, retry           int
	command, mode, tagSuffix string
	// volume and mountPath concern only a stateful application.
	volume, mountPath string
	// disk has the other volumes of a stateful application.
	disk int
	// replicas is that field with a comma, or "".
	replicas string
	// runtimeClass is the field runtimeClassName with a comma, or "". selector is a further label after a comma, or "".
	runtimeClass, selector string
	// port is that of the host, or 0 for the application's own.
	port int
}

// Each application has files in the directories original and unrelated.
const original, unrelated, missing, temporary = "original", "unrelated", "missing", "emptyDir"

const dataPath = "/data"

const workerSuffix = "-worker"

func (f *files) correct() {
	*f = files{version: f.version, retry: f.retry, command: right, mode: right, volume: original, mountPath: dataPath, disk: f.disk, replicas: f.replicas}
}

func (s *simulation) newWorld(t *testing.T, random *rand.Rand) *world {
	w := &world{simulation: s, t: t, rand: random, applied: map[manifest.Key][]byte{}, triggers: sets.New[string]()}
	w.automatic = !w.chance(6)
	w.restartOnChange = w.chance(2)
	w.logf("restartOnChange %t", w.restartOnChange)
	for i, name := range []string{"shop", "wiki"} {
		a := &simApp{w: w, name: name, tag: name + oneOf(w, ":latest", ":stable"), stateful: w.chance(2), declaresVolume: w.chance(2), ownPort: 80 + i}
		a.policy = oneOf(w, rollout.IfSafe, rollout.IfSafe, rollout.IfSafe, rollout.IfSafe, rollout.Always, rollout.Never)
		a.writesAtStart, a.writesAtExit = w.chance(3), w.chance(3)
		a.files.correct()
		a.previousFiles = a.files
		a.publish(false)
		a.logf("image %s, stateful %t, VOLUME %t, policy %q, automatic %t", a.tag, a.stateful, a.declaresVolume, a.policy, w.automatic)
		w.apps = append(w.apps, a)
	}
	return w
}

func (w *world) run() {
	defer w.lock()()
	defer w.killAgent()
	w.startAgent()
	w.pass(80 * time.Second)

	for range eventsPerHistory {
		// Most events concern one application, so that its history is deep.
		a, e := w.apps[oneOf(w, 0, 0, 0, 0, 1)], oneOf(w, w.events...)
		a.logf("* %s", e.name)
		e.do(a)
		agent, pause := w.agent, oneOf(w, 0, tick, 3*tick, 10*tick, 20*tick, 80*tick, 80*tick, longPause)
		w.pass(pause)
		if pause == longPause && w.agent == agent {
			a.checkProgress()
		}
	}

	if w.agent.writesLeft >= 0 {
		w.restartAgent()
	}
	w.registryDown = false
	for _, a := range w.apps {
		a.repair()
	}
	for _, a := range w.apps {
		if a.stateful {
			a.resetDisks()
		}
	}
	for text := range w.triggers {
		w.triggered[text]++
	}
}

func oneOf[T any](w *world, values ...T) T { return values[w.rand.IntN(len(values))] }

func (w *world) chance(n int) bool { return w.rand.IntN(n) == 0 }

func (w *world) lock() (unlock func()) {
	w.mu.Lock()
	return w.mu.Unlock
}

func (w *world) unlocked(wait func()) {
	w.mu.Unlock()
	defer w.mu.Lock()
	wait()
}

func (w *world) app(name string) *simApp {
	return w.apps[slices.IndexFunc(w.apps, func(a *simApp) bool { return a.name == strings.TrimSuffix(name, workerSuffix) })]
}

// await lets the node run until a condition holds, and reports whether it has within the timeout.
func (w *world) await(timeout time.Duration, done func() bool) bool {
	for ; timeout > 0 && !done(); timeout -= tick {
		w.unlocked(func() { time.Sleep(tick) })
		if w.agent.dirty {
			w.agent.reconcile()
		}
		for _, a := range w.apps {
			a.rollOut()
			for _, p := range a.pods {
				a.syncPod(p)
			}
		}
		w.unlocked(synctest.Wait)
		if w.agent.writesLeft == 0 {
			w.restartAgent()
		}
	}
	return done()
}

func (w *world) pass(d time.Duration) { w.await(d, w.t.Failed) }

func (w *world) restartAgent() {
	w.logf("the agent restarts")
	w.killAgent()
	w.startAgent()
}

func (w *world) reboot() {
	w.stopContainers()
	w.restartAgent()
}

func (w *world) stopContainers() {
	for _, a := range w.apps {
		for _, p := range a.pods {
			p.crashes = 0
			p.startAt = time.Now()
			if p.container.State.Running != nil {
				p.exit("Unknown", 0)
			}
		}
	}
}

// scan passes the files to the agent.
func (w *world) scan() {
	var set manifestdir.Set
	for _, a := range w.apps {
		if a.absent {
			continue
		}
		set.Documents = append(set.Documents, a.documents()...)
		if a.invalid {
			set.Invalid = append(set.Invalid, manifestdir.InvalidFile{File: a.name + "/extra.yaml", Outline: manifestdir.Outline{Kinds: []string{"Service"}}})
		}
	}
	w.agent.Update(set, true)
	w.unlocked(synctest.Wait)
}

func (a *simApp) documents() []manifest.Document {
	if a.w.host != nil {
		return a.storyDocuments()
	}

	annotations := map[string]string{}
	if a.policy != rollout.IfSafe {
		annotations[rollout.PolicyAnnotation] = string(a.policy)
	}
	if a.files.retry > 0 {
		annotations[rollout.RetryAnnotation] = strconv.Itoa(a.files.retry)
	}
	encoded, _ := json.Marshal(annotations) // cannot fail for strings
	config := fmt.Sprintf("{apiVersion: v1, kind: ConfigMap, metadata: {name: %s, annotations: %s}, data: {MODE: %s}}", a.name, encoded, a.files.mode)

	strategy, container, volume := "RollingUpdate", "readinessProbe: {tcpSocket: {port: 80}}", ""
	var worker []manifest.Document
	if a.stateful {
		strategy, container, volume = "Recreate", "volumeMounts: [{name: data, mountPath: "+a.files.mountPath+"}", "{name: data, emptyDir: {}}"
		if a.files.volume != temporary {
			volume = "{name: data, hostPath: {path: " + a.dir(a.files.volume) + "}}"
		}
		for _, name := range movedVolumes() {
			container += fmt.Sprintf(", {name: %s, mountPath: /%[1]s}", name)
			volume += fmt.Sprintf(", {name: %s, hostPath: {path: %s}}", name, a.diskDir(a.files.disk, name))
		}
		container += "]"
		worker = a.parse("worker.yaml", fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %[1]s}, spec: {replicas: 0,
  selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: main, image: "worker@sha256:%064[2]d"}]}}}}`,
			a.name+workerSuffix, 0))
	}
	deployment := fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %[1]s}, spec: {strategy: {type: %[2]s}, %[8]s
  selector: {matchLabels: {app: %[1]s%[10]s}}, template: {metadata: {labels: {app: %[1]s%[10]s}}, spec: {%[11]s volumes: [%[3]s],
  containers: [{name: main, image: %[4]q, args: [%[5]s, v%[6]d], envFrom: [{configMapRef: {name: %[1]s}}], %[7]s,
  ports: [{containerPort: 80, hostPort: %[9]d}]}]}}}}`,
		a.name, strategy, volume, a.tag+a.files.tagSuffix, a.files.command, a.files.version, container, a.files.replicas, a.port(),
		a.files.selector, a.files.runtimeClass)

	return slices.Concat(a.parse("config.yaml", config), worker, a.parse("deployment.yaml", deployment))
}

func (a *simApp) dir(volume string) string { return filepath.Join(a.w.dir, a.name, volume) }

func (a *simApp) port() int { return cmp.Or(a.files.port, a.ownPort) }

func (a *simApp) other() *simApp { return a.w.apps[1-slices.Index(a.w.apps, a)] }

func (a *simApp) parse(file, text string) []manifest.Document {
	if a.w.parsed[text] == nil {
		result := a.w.parser.Parse(a.name+"/"+file, []byte(text))
		if len(result.Problems) > 0 {
			a.w.t.Fatal(result.Problems)
		}
		a.w.parsed[text] = result.Documents
	}
	return a.w.parsed[text]
}

// followsTag reports whether the pull policy is Always.
func (a *simApp) followsTag() bool { return strings.HasSuffix(a.tag, ":latest") }

// state returns what "holdfast status" shows.
func (a *simApp) state() revision.State {
	for _, view := range a.w.agent.Applications() {
		if view.Name == a.name {
			return revision.State(view.State)
		}
	}
	return ""
}

func (w *world) logf(format string, args ...any) {
	w.trace = append(w.trace, time.Now().Format("15:04:05 ")+fmt.Sprintf(format, args...))
}

func (a *simApp) logf(format string, args ...any) { a.w.logf(a.name+": "+format, args...) }

// require reports the first rule that a history breaks. Any goroutine that holds the lock may call it.
func (a *simApp) require(holds bool, rule string) {
	if !holds && !a.w.t.Failed() {
		a.w.t.Errorf("%s breaks: %s\n%s", a.name, rule, strings.Join(a.w.trace, "\n"))
	}
}
