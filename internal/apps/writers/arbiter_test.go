package writers

import (
	"fmt"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/succession"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestSecondPod(t *testing.T) {
	forReplicas := claim("data", "ReadWriteMany", "")
	onAlias := []string{"claimName: data", "claimName: alias"}
	for name, tc := range map[string]struct {
		files, objects, chart []string
		chartShares           bool
		second                string
		want                  outcome
	}{
		"a replica":                       {files: []string{database("db", twice)}, second: "db-2", want: isReplica},
		"a replica in a chart":            {chart: []string{database("db", twice)}, second: "db-2", want: isReplica},
		"a replica of a StatefulSet":      {files: []string{database("db", twice, asStatefulSet)}, second: "db-1", want: isReplica},
		"a replica with a rolling update": {files: []string{database("db", twice, rolling)}, second: "db-2", want: isReplica},
		"a replica that shares":           {files: []string{database("db", twice, sharing)}, second: "db-2", want: starts},
		"a replica with the old silence":  {files: []string{database("db", twice, silenced)}, second: "db-2", want: starts},
		"a replica whose chart shares":    {chart: []string{database("db", twice)}, chartShares: true, second: "db-2", want: starts},
		"a replica on ReadWriteMany":      {files: []string{database("db", twice)}, objects: []string{forReplicas}, second: "db-2", want: starts},
		"a replica on NFS":                {files: []string{database("db", twice, onNFS)}, second: "db-2", want: starts},
		"a replica made through the API":  {objects: []string{database("db", twice)}, second: "db-2", want: starts},

		"a copy":                       {files: []string{database("db"), database("copy", inVersion2)}, second: "copy-1", want: isCopy},
		"a copy on ReadWriteMany":      {files: []string{database("db"), database("copy")}, objects: []string{forReplicas}, second: "copy-1", want: isCopy},
		"a copy of an API object":      {files: []string{database("copy")}, objects: []string{database("db")}, second: "copy-1", want: isCopy},
		"a copy made through the API":  {files: []string{database("db")}, objects: []string{database("copy")}, second: "copy-1", want: starts},
		"a copy that shares":           {files: []string{database("db"), database("copy", sharing)}, second: "copy-1", want: starts},
		"a copy of one that shares":    {files: []string{database("db", sharing), database("copy")}, second: "copy-1", want: starts},
		"a worker":                     {files: []string{database("db"), database("copy", asWorker)}, second: "copy-1", want: starts},
		"a copy on another claim":      {files: []string{database("db"), database("copy", onAlias)}, second: "copy-1", want: starts},
		"two workloads of a chart":     {chart: []string{database("db"), database("copy")}, second: "copy-1", want: starts},
		"a copy of a chart's workload": {chart: []string{database("db")}, files: []string{database("copy")}, second: "copy-1", want: isCopy},
		"the same if the chart shares": {
			chart: []string{database("db")}, chartShares: true, files: []string{database("copy")}, second: "copy-1", want: starts,
		},
		"a copy with Helm's annotations":  {chart: []string{database("db")}, objects: []string{database("copy", exported)}, second: "copy-1", want: isCopy},
		"two files exported from a chart": {files: []string{database("db", exported), database("copy", exported)}, second: "copy-1", want: isCopy},
		"two claims on one directory": {
			files: []string{database("db"), database("copy", onAlias)}, objects: []string{volumeOf("data"), volumeOf("alias")}, second: "copy-1", want: isCopy,
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			for _, text := range tc.files {
				n.write(text)
			}
			for _, text := range tc.objects {
				n.create(text)
			}
			for _, text := range tc.chart {
				n.install(text)
			}
			if tc.chartShares {
				n.shareChart()
			}
			n.run("db-0")
			n.want(n.pod(tc.second), tc.want)
		})
	}
}

func TestOriginalKeepsItsReservation(t *testing.T) {
	n := newNode(t)
	n.write(database("copy", asWorker)) // it is older, and has had the data for another program
	worker := n.run("copy-0")
	n.write(database("db"))
	first := n.run("db-0")
	n.end(worker)
	n.write(database("copy"))
	second := n.pod("copy-1")
	n.want(second, isCopy)

	first.Terminating = true
	n.want(second, isCopy)
	n.end(first)
	n.start(n.arbiter.cfg)
	n.want(second, isCopy)
	n.run("db-1")

	n.stop("db")
	n.want(second, isCopy)
	n.write(database("db", parked))
	n.want(second, starts)

	n.write(database("db"))
	back := n.pod("db-2")
	n.want(back, isCopy)
	n.remove("copy")
	n.want(back, waits)
	n.stop("copy")
	n.want(back, starts)
}

func TestWorkloadsOfAChartRestartIndependently(t *testing.T) {
	n := newNode(t)
	n.install(database("api"))
	n.install(database("worker"))
	n.end(n.run("api-0"))
	worker := n.run("worker-0") // despite the reservation of api

	worker.Terminating = true
	n.run("api-1")
}

func TestDeletedWorkloadHasNoReservation(t *testing.T) {
	n := newNode(t)
	d := n.create(database("db"))
	old := n.run("db-0")
	d.Meta().SetDeletionTimestamp(new(metav1.Now()))
	n.put(d.Object)
	old.Terminating = true

	n.install(database("renamed"))
	n.want(n.pod("renamed-0"), waits)
}

func TestRemovedCopyDoesNotStart(t *testing.T) {
	n := newNode(t)
	n.write(database("db"))
	n.write(database("copy"))
	n.run("db-0")
	second := n.pod("copy-0")
	n.remove("copy")
	n.want(second, isCopy)
}

func TestFirstReplicaHasPrecedence(t *testing.T) {
	n := newNode(t)
	n.write(database("db", asStatefulSet, twice))
	n.want(n.pod("db-1"), isReplica)
	n.run("db-0")
}

func TestScaledDownSetDoesNotDeadlock(t *testing.T) {
	n := newNode(t)
	n.write(database("db", asStatefulSet, twice, onNFS))
	second := n.run("db-1")
	n.write(database("db", asStatefulSet, onNFS))
	n.want(n.pod("db-0"), waits)
	n.wantEvicted(second, true)
}

// TestPredecessor changes the workload "old", whose pod runs, and then checks a pod of another program on its data.
func TestPredecessor(t *testing.T) {
	const files, chart, kubectl = "files", "chart", "kubectl"
	for name, tc := range map[string]struct {
		source  string
		change  func(*node, *succession.Writer)
		want    outcome
		evicted bool
	}{
		"a neighbour":            {files, func(*node, *succession.Writer) {}, starts, false},
		"a restarting neighbour": {files, func(_ *node, old *succession.Writer) { old.Terminating = true }, starts, false},
		"an updated neighbour":   {files, func(n *node, _ *succession.Writer) { n.write(database("old", inVersion2)) }, starts, false},
		"about to be pruned":     {files, func(n *node, _ *succession.Writer) { n.remove("old") }, waits, false},
		"both await pruning":     {files, func(n *node, _ *succession.Writer) { n.remove("old"); n.remove("new") }, starts, false},
		"deleted":                {kubectl, func(n *node, old *succession.Writer) { n.stop("old"); n.pods = append(n.pods, old) }, waits, false},
		"created again": {kubectl, func(n *node, _ *succession.Writer) {
			d := n.create(database("old"))
			d.Meta().SetUID(types.UID("next"))
			n.put(d.Object)
		}, waits, false},
		"orphaned": {kubectl, func(n *node, old *succession.Writer) {
			n.stop("old")
			old.Pod.OwnerReferences = nil
			n.pods = append(n.pods, old)
		}, starts, false},
		"parked":              {files, func(n *node, _ *succession.Writer) { n.write(database("old", parked)) }, waits, false},
		"parked and stopping": {kubectl, func(n *node, old *succession.Writer) { n.create(database("old", parked)); old.Terminating = true }, waits, false},
		"about to be parked": {files, func(n *node, old *succession.Writer) {
			n.declared.Workloads[old.Workload] = Declaration{Document: parse(n.T, database("old", parked))[0], Pending: true}
		}, waits, false},
		"split":              {files, func(n *node, _ *succession.Writer) { n.write(database("old", withoutData)) }, waits, true},
		"split with kubectl": {kubectl, func(n *node, _ *succession.Writer) { n.create(database("old", withoutData)) }, waits, false},
		"renamed in a chart": {chart, func(n *node, _ *succession.Writer) { n.upcoming["old"] = nil }, waits, false},
		"split in a chart": {chart, func(n *node, _ *succession.Writer) {
			n.upcoming["old"] = parse(n.T, database("old", withoutData))[0].Object
		}, waits, false},
		"a former neighbour": {files, func(n *node, _ *succession.Writer) {
			n.end(n.run("new-0"))
			n.write(database("old", withoutData))
		}, starts, false},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			map[string]func(string){files: n.write, chart: n.install, kubectl: func(text string) { n.create(text) }}[tc.source](database("old"))
			old := n.run("old-0")
			n.write(database("new", asWorker))
			tc.change(n, old)
			n.want(n.pod("new-1"), tc.want)
			n.wantEvicted(old, tc.evicted)
		})
	}
}

// TestOutdatedPodStaysAway follows the controller, which replaces the evicted pod with another of the old template.
func TestOutdatedPodStaysAway(t *testing.T) {
	for name, successor := range map[string]string{"a rollout": "db-2", "a handover": "new-1"} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.install(database("db", rolling))
			old := n.run("db-0")
			again := n.pod("db-1")
			if successor == "db-2" {
				n.install(database("db", rolling, asWorker))
			} else {
				n.install(database("db", rolling, withoutData))
				n.install(database("new"))
			}

			next := n.pod(successor)
			n.want(next, waits)
			n.wantEvicted(old, true)
			n.end(old)
			n.want(again, waits)
			n.want(next, starts)
			n.want(again, waits)
			n.wantEvicted(next, false)
		})
	}
}

// TestRollout edits a workload in a file, and in a chart. The two must behave alike.
func TestRollout(t *testing.T) {
	exportedStrategy := withSpec("strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 25%, maxUnavailable: 25%}}")
	perPod := []string{"mountPath: /v", "mountPath: /v, subPathExpr: $(NAME)"}
	for name, tc := range map[string]struct {
		variants [][]string
		// want is the outcome for each new pod in turn.
		want    []outcome
		evicted bool
	}{
		"a rolling update":            {[][]string{rolling}, []outcome{waits}, true},
		"an exported strategy":        {[][]string{exportedStrategy}, []outcome{waits}, true},
		"a subPathExpr":               {[][]string{rolling, perPod}, []outcome{waits}, true},
		"a template that shares":      {[][]string{rolling, podsShare}, []outcome{starts}, false},
		"two replicas":                {[][]string{rolling, twice}, []outcome{waits}, true},
		"two replicas that share":     {[][]string{twice, podsShare}, []outcome{starts, starts}, false},
		"one replica on NFS":          {[][]string{rolling, onNFS}, []outcome{waits}, true},
		"two replicas on NFS":         {[][]string{onNFS, twice}, []outcome{starts, starts}, false},
		"a StatefulSet":               {[][]string{twice, asStatefulSet}, []outcome{isReplica}, true},
		"a StatefulSet with OnDelete": {[][]string{twice, asStatefulSet, withSpec("updateStrategy: {type: OnDelete}")}, []outcome{isReplica}, false},
	} {
		for source, apply := range map[string]func(*node, string){"file": (*node).write, "chart": (*node).install} {
			t.Run(name+" in a "+source, func(t *testing.T) {
				n := newNode(t)
				apply(n, database("db", tc.variants...))
				old := n.run("db-0")
				apply(n, database("db", append(tc.variants, inVersion2)...))
				for i, want := range tc.want {
					n.want(n.pod("db-"+string(rune('1'+i))), want)
				}
				n.wantEvicted(old, tc.evicted)
			})
		}
	}
}

func TestSuccessorOverlaps(t *testing.T) {
	for name, tc := range map[string]struct {
		prepare func(n *node, version []string)
		want    outcome
	}{
		"the workload shares":            {func(n *node, v []string) { n.write(database("db", rolling, sharing, v)) }, starts},
		"the chart shares":               {func(n *node, v []string) { n.shareChart(); n.install(database("db", rolling, v)) }, waits},
		"the chart's replicas share":     {func(n *node, v []string) { n.shareChart(); n.install(database("db", rolling, twice, v)) }, starts},
		"the rule is off":                {func(n *node, v []string) { n.arbiter.cfg.Enforced = false; n.write(database("db", rolling, v)) }, starts},
		"it was created through the API": {func(n *node, v []string) { n.create(database("db", rolling, v)) }, starts},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.create(claim("data", "ReadWriteMany", ""))
			tc.prepare(n, []string{"db:1", "db:0"})
			old := n.run("db-0")
			tc.prepare(n, inVersion2)
			n.want(n.pod("db-1"), tc.want)
			n.wantEvicted(old, tc.want == waits)
		})
	}
}

// TestDuringAnOutage checks pods before the applications have been read.
func TestDuringAnOutage(t *testing.T) {
	n := newNode(t)
	n.write(database("db"))
	n.declared = nil
	old := n.run("db-0")

	next := n.pod("db-1")
	if wait, err := n.arbiter.Check(t.Context(), succession.Candidate{Writer: *next, Others: []succession.Writer{*old}}); wait != nil || err == nil {
		t.Errorf("next to a running pod: got %v and %v, want only an error", wait, err)
	}
	old.Terminating = true
	n.want(next, waits)
}

func TestReplacedPodIsAwaitedWithoutTheRule(t *testing.T) {
	n := newNode(t)
	n.arbiter.cfg.Enforced = false
	n.write(database("db", twice))
	first, second := n.run("db-0"), n.run("db-1")

	first.Terminating = true
	third := n.run("db-2") // the replicas evidently share the data
	second.Terminating = true
	third.Terminating = true
	n.want(n.pod("db-3"), waits)
}

// warnings returns the warnings about the node.
func (n *node) warnings() []health.Problem {
	live, err := workloads.List(n.Context(), n.client, nil)
	testkit.Must(n, err)
	var pods []*v1.Pod
	for _, pod := range n.pods {
		pod.Pod.Status.Phase = v1.PodRunning // as after a restore, even if it waits
		if pod.Started {
			pod.Pod.Status.ContainerStatuses = []v1.ContainerStatus{{State: v1.ContainerState{Running: &v1.ContainerStateRunning{}}}}
		}
		pods = append(pods, pod.Pod)
	}
	warnings, err := n.arbiter.Warnings(n.Context(), live, pods)
	testkit.Must(n, err)
	return warnings
}

func TestWarnings(t *testing.T) {
	for name, tc := range map[string]struct {
		prepare func(*node)
		want    int
	}{
		"replicas made through the API": {func(n *node) { n.create(database("db", twice)); n.run("db-0"); n.run("db-1") }, 1},
		"a replica that waits":          {func(n *node) { n.write(database("db", twice)); n.run("db-0"); n.pod("db-1") }, 0},
		"replicas that share":           {func(n *node) { n.write(database("db", twice, sharing)); n.run("db-0"); n.run("db-1") }, 0},
		"replicas on NFS":               {func(n *node) { n.write(database("db", twice, onNFS)); n.run("db-0"); n.run("db-1") }, 1},
		"replicas on ReadWriteMany": {func(n *node) {
			n.create(claim("data", "ReadWriteMany", ""))
			n.install(database("db", twice))
			n.run("db-0")
			n.run("db-1")
		}, 1},
		"replicas whose chart shares": {func(n *node) { n.shareChart(); n.install(database("db", twice, onNFS)); n.run("db-0"); n.run("db-1") }, 0},
		"two workloads of a chart": {func(n *node) {
			n.install(database("api"))
			n.install(database("worker"))
			n.run("api-0")
			n.run("worker-0")
		}, 0},
		"a rolling update":             {func(n *node) { n.write(database("db", rolling)) }, 0},
		"the same through the API":     {func(n *node) { n.create(database("db", rolling)) }, 1},
		"a rolling update that shares": {func(n *node) { n.create(database("db", rolling, sharing)) }, 0},
		"a chart's rolling update":     {func(n *node) { n.install(database("db", rolling)) }, 0},
		"the same without the rule":    {func(n *node) { n.install(database("db", rolling)); n.arbiter.cfg.Enforced = false }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			tc.prepare(n)
			if got := n.warnings(); len(got) != tc.want {
				t.Errorf("got %v, want %d warnings", got, tc.want)
			}
		})
	}
}

// The gate precedes the mounts, so a pod passes it even if no claim can have the name that it asks for.
func TestPodOfAnotherNamespaceIsNoCopy(t *testing.T) {
	for _, claimName := range []string{"../claim default/data", "../hostPath /srv/db"} {
		t.Run(claimName, func(t *testing.T) {
			n := newNode(t)
			n.create(volumeOf("data"))
			n.write(database("db"))
			next := n.pod("db-0")

			pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "user", Name: "copy", UID: "copy"}, Spec: *next.Pod.Spec.DeepCopy()}
			pod.Spec.Volumes[0].PersistentVolumeClaim.ClaimName = claimName
			n.put(pod)
			imitation := succession.WriterOf(pod)
			imitation.Started = true
			n.pods = append(n.pods, &imitation)

			n.want(next, starts)
		})
	}
}

func TestWarningsAreLinear(t *testing.T) {
	allocations := func(count int) float64 {
		n := newNode(t)
		var pods []*v1.Pod
		for i := range count {
			name := fmt.Sprint("db", i)
			n.write(database(name, []string{"claimName: data", "claimName: " + name}))
			pod := n.pod(name + "-0").Pod
			pod.Status.ContainerStatuses = []v1.ContainerStatus{{State: v1.ContainerState{Running: &v1.ContainerStateRunning{}}}}
			pods = append(pods, pod)
		}
		return testing.AllocsPerRun(1, func() {
			_, err := n.arbiter.Warnings(t.Context(), &workloads.Objects{}, pods)
			testkit.Must(t, err)
		})
	}
	if few, many := allocations(10), allocations(100); many > 12*few {
		t.Errorf("got %v allocations for 100 pods, and %v for 10", many, few)
	}
}
