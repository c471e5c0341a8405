//go:build full

package differential

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A scenario is a pod, and the steps that both kubelets take it through. The first step creates the pod, and the last
// two compare its Summary and delete it. All containers run testdata/workload.sh.
type scenario struct {
	name string
	// specs are strategic merge patches, in YAML, to a pod's spec with the container "main". NAME stands for the
	// scenario's name, which a ConfigMap, a Secret and the tag of [ownImage] have too.
	specs    []string
	isStatic bool
	// stuck, if set, matches the fact that shows that the pod cannot start; see [step.want].
	stuck string
	steps []step
	// stopsInOrder compares the order in which the containers stop.
	stopsInOrder bool
}

// A step is an action on a pod. It ends when the pods on both nodes are at rest, and their facts agree.
type step struct {
	name string
	do   func(*side) error // nil to only wait
	// want, if set, must also match a line "KEY: VALUE" on each node, unless the pod has finished. It shows that
	// the action has taken effect, if the pod's status does not.
	want string
	// event, if set, is the reason of an event that both pods must have. Other events depend on timing.
	event string
	// isUnsettled means that the pod does not come to rest, so that want alone ends the step.
	isUnsettled bool
	hasSummary  bool

	// outage, if set, makes the action happen while the node has no kubelet.
	outage outage
	// keepsContainers means that the running containers must survive. A comparison would not show that, because
	// both nodes could restart them.
	keepsContainers bool
	// sequel are steps that follow immediately.
	sequel []step
}

// allSteps returns the scenario's steps from its creation to its deletion.
func (sc scenario) allSteps() []step {
	all := []step{{name: "create", do: (*side).create, want: sc.stuck, isUnsettled: sc.stuck != ""}}
	var add func([]step)
	add = func(steps []step) {
		for _, st := range steps {
			all = append(all, st)
			add(st.sequel)
		}
	}
	add(sc.steps)
	return append(all, readSummary, remove)
}

func TestFixedPodsMatchUpstream(t *testing.T) { playAll(t, fixedScenarios()) }

// TestGeneratedPodsMatchUpstream generates HOLDFAST_UPSTREAM_PODS scenarios. Each depends only on the seed and its
// number, so HOLDFAST_SEED and -run repeat it alone.
func TestGeneratedPodsMatchUpstream(t *testing.T) {
	count, err := strconv.Atoi(cmp.Or(os.Getenv("HOLDFAST_UPSTREAM_PODS"), "150"))
	testkit.Must(t, err)
	seed := testkit.Seed(t)
	var scenarios []scenario
	for number := range count {
		scenarios = append(scenarios, generate(seed, number))
	}
	playAll(t, scenarios)
}

// play stops at the first step that differs, because the two pods then go different ways.
func (sc scenario) play(t *testing.T, nodes pair, b *barrier) {
	sides := []*side{newSide(t, nodes[0], sc), newSide(t, nodes[1], sc)}
	story := strings.Join(sc.specs, "\n")
	if sc.isStatic {
		story += "\nstatic"
	}

	for _, st := range sc.allSteps() {
		story += "\nstep: " + st.name
		if st.outage != "" {
			b.wait(t) // until the kubelets have stopped
		}
		if err := errors.Join(sides[0].act(st), sides[1].act(st)); err != nil {
			t.Fatalf("%s\n%v", story, err)
		}
		if st.outage != "" {
			b.wait(t) // until they have started
		}

		theirs, ours := sides[0], sides[1]
		if theirs.host.runsHoldfast {
			theirs, ours = ours, theirs
		}
		err := testkit.Poll(testkit.Timeout, func() error {
			time.Sleep(pollPeriod)
			return st.check(theirs, ours, story)
		})
		if err != nil {
			t.Fatalf("%s\n%v", story, err)
		}
	}
}

// pollPeriod leaves most of the CPU to the kubelets.
const pollPeriod = time.Second

// check returns nil once a step has ended. story describes the scenario so far.
func (st step) check(theirs, ours *side, story string) error {
	a, errOurs := ours.look(st)
	b, errTheirs := theirs.look(st)
	errs := []error{errOurs, errTheirs}
	ours.lastFacts, theirs.lastFacts = a, b
	if hasFinished(theirs.pod) {
		story += "\n" + finished
	}
	for _, line := range withoutAccepted(compare(withoutInherited(ours, theirs)), story, a) {
		errs = append(errs, errors.New(line))
	}
	return errors.Join(errs...)
}

// shows reports whether a pattern matches one of the facts.
func (f facts) shows(pattern string) bool {
	want := regexp.MustCompile(pattern)
	for key, value := range f {
		if want.MatchString(fmt.Sprintf("%s: %v", key, value)) {
			return true
		}
	}
	return false
}

const basePod = `
{apiVersion: v1, kind: Pod, metadata: {labels: {app: one}, annotations: {note: "two\n\"lines\" é"}},
 spec: {automountServiceAccountToken: false, containers: [{name: main}]}}`

// pod returns the scenario's pod. hostDir is the directory that its containers mount at /host.
func (sc scenario) pod(hostDir string) (*v1.Pod, error) {
	data, err := yaml.YAMLToJSON([]byte(basePod))
	if err != nil {
		return nil, err
	}
	for _, spec := range sc.specs {
		patch, err := yaml.YAMLToJSON([]byte("spec: {" + strings.ReplaceAll(spec, "NAME", sc.name) + "}"))
		if err == nil {
			data, err = strategicpatch.StrategicMergePatch(data, patch, v1.Pod{})
		}
		if err != nil {
			return nil, fmt.Errorf("apply %q: %w", spec, err)
		}
	}
	pod := &v1.Pod{}
	if err := yaml.UnmarshalStrict(data, pod); err != nil {
		return nil, err
	}

	pod.Name = sc.name
	pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: "host", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: hostDir}}})
	for _, containers := range [][]v1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range containers {
			c := &containers[i]
			c.Image = cmp.Or(c.Image, workloadImage+"1")
			c.Args = append([]string{c.Name}, c.Args...)
			c.VolumeMounts = append(c.VolumeMounts, v1.VolumeMount{Name: "host", MountPath: "/host"})
		}
	}
	return pod, nil
}

// addAsJSON adds the leaves of a value's JSON form.
func (f facts) addAsJSON(path string, value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	var generic any
	err = json.Unmarshal(data, &generic)
	f.addJSON(path, generic)
	return err
}
