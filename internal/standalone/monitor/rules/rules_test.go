package rules

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

var now = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// at returns a quoted time of the day that ends now, such as at("11:59").
func at(clock string) string { return `"2026-01-01T` + (clock + ":00")[:8] + `Z"` }

func decode[T any](t *testing.T, text string) *T {
	t.Helper()
	value := new(T)
	if err := yaml.UnmarshalStrict([]byte(text), value); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return value
}

func input(t *testing.T, documents ...string) Input {
	t.Helper()
	var all []runtime.Object
	for _, document := range documents {
		object, _, err := scheme.Codecs.UniversalDeserializer().Decode([]byte("---\n"+document), nil, nil)
		if err != nil {
			t.Fatalf("%s: %v", document, err)
		}
		all = append(all, object)
	}
	objects, err := workloads.List(t.Context(), fake.NewSimpleClientset(all...), nil)
	if err != nil {
		t.Fatal(err)
	}
	return Input{Now: now, Objects: objects}
}

// expect compares the problems with lines of severity, code, object and message.
func expect(t *testing.T, in Input, want ...string) []health.Problem {
	t.Helper()
	problems := Evaluate(in)
	var got []string
	for _, p := range problems {
		got = append(got, fmt.Sprint(p.Severity, " ", p.Code, " ", p.Summary()))
		if p.Hint == "" && len(in.Reported) == 0 {
			t.Errorf("%s has no remedy", p)
		}
	}
	if diff := cmp.Diff(strings.Join(want, "\n"), strings.Join(got, "\n")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	return problems
}

// object returns a document in the namespace ns, whose UID is its name.
func object(apiVersion, kind, name, meta, rest string) string {
	return fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: %s, namespace: ns, uid: %[3]s, %s}, %s}", apiVersion, kind, name, meta, rest)
}

func owned(kind, name string) string {
	return fmt.Sprintf("ownerReferences: [{kind: %s, name: %s, uid: %[2]s, controller: true}]", kind, name)
}

func pod(name, meta, status string) string {
	return object("v1", "Pod", name, meta, "spec: {containers: [{name: c, image: reg.example/app:1, resources: {limits: {memory: 1Gi}}}]}, status: {"+status+"}")
}

func container(fields string) string { return "containerStatuses: [{name: c, " + fields + "}]" }

func event(about, reason, clock, message string) string {
	return object("v1", "Event", about+"."+reason, "", fmt.Sprintf("involvedObject: {uid: %s}, reason: %s, lastTimestamp: %s, message: %q", about, reason, at(clock), message))
}

func deployment(status string) string {
	return object("apps/v1", "Deployment", "web", "", "spec: {template: {metadata: {labels: {app: web}}}}, status: {"+status+"}")
}

const (
	ready   = `conditions: [{type: Ready, status: "True"}]`
	backoff = "state: {waiting: {reason: CrashLoopBackOff}}"
)

var (
	replicaSet = object("apps/v1", "ReplicaSet", "web-1", owned("Deployment", "web"), "spec: {}")
	ofWeb      = owned("ReplicaSet", "web-1")
	crashing   = container("restartCount: 3, lastState: {terminated: {exitCode: 2}}, " + backoff)
)

func unready(clock string) string {
	return `conditions: [{type: Ready, status: "False", message: not ready, lastTransitionTime: ` + at(clock) + `}]`
}

func TestPod(t *testing.T) {
	running := func(restarts int, since, lastRun string) string {
		return ready + ", " + container(fmt.Sprintf("restartCount: %d, state: {running: {startedAt: %s}}, lastState: {terminated: {%s, finishedAt: %[2]s}}", restarts, at(since), lastRun))
	}
	const oom = "reason: OOMKilled, exitCode: 137"
	unschedulable := `conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: insufficient cpu}]`
	for name, tc := range map[string]struct{ meta, status, event, want string }{
		"ready":            {status: ready},
		"completed":        {status: "phase: Succeeded"},
		"finished init":    {status: ready + ", initContainerStatuses: [{name: i, state: {terminated: {}}}]"},
		"starting":         {status: unready("11:59") + ", " + container("state: {waiting: {reason: ContainerCreating}}")},
		"after a reboot":   {status: unready("11:59") + ", " + container("state: {waiting: {reason: ContainerCreating}}, lastState: {terminated: {exitCode: 255}}")},
		"unready":          {status: unready("11:55"), want: "warning PodNotReady: not ready"},
		"unready for long": {status: unready("11:00"), want: "error PodNotReady: not ready"},
		"a probe's output is left out": {
			status: unready("11:55"), event: event("p", "Unhealthy", "11:59", "Readiness probe failed: password hunter2"),
			want: "warning PodNotReady: the readiness probe fails",
		},
		"unschedulable":          {meta: "creationTimestamp: " + at("11:59"), status: unschedulable, want: "warning PodUnschedulable: insufficient cpu"},
		"unschedulable for long": {meta: "creationTimestamp: " + at("11:00"), status: unschedulable, want: "error PodUnschedulable: insufficient cpu"},
		"gated":                  {status: `conditions: [{type: PodScheduled, status: "False", reason: SchedulingGated}]`},

		"crashing":       {status: crashing, want: "error CrashLoop: container c exited with code 2, 3 restarts"},
		"just crashed":   {status: container("state: {terminated: {exitCode: 2}}"), want: "error CrashLoop: container c exited with code 2"},
		"exits normally": {status: container("lastState: {terminated: {}}, " + backoff), want: "error CrashLoop: container c exited with code 0"},
		"between crashes": {
			status: running(3, "11:59:55", "exitCode: 1, startedAt: "+at("11:59:50")), want: "error CrashLoop: container c exited with code 1, 3 restarts",
		},
		"has outlived its crashes": {status: running(3, "11:59", "exitCode: 1, startedAt: "+at("11:58:55"))},
		"one restart":              {status: running(1, "11:59:55", "exitCode: 1, startedAt: "+at("11:59:50"))},
		"after a long run":         {status: running(3, "11:59:55", "exitCode: 1, startedAt: "+at("01:00"))},
		"killed by its probe": {
			status: running(3, "11:59:55", "startedAt: "+at("11:58")), event: event("p", "Unhealthy", "11:59", "Liveness probe failed: hunter2"),
			want: "warning CrashLoop: container c was killed because its liveness probe failed, 3 restarts",
		},
		"cannot start": {
			status: container(`lastState: {terminated: {reason: StartError, exitCode: 128, message: "runc failed: unable to start container process: no file"}}, ` + backoff),
			want:   "error ContainerCannotStart: no file: container c cannot start",
		},
		"lacks a Secret": {
			status: container("state: {waiting: {reason: CreateContainerConfigError, message: secret db not found}}"),
			want:   "error ContainerCannotStart: secret db not found: container c cannot start",
		},

		"down for lack of memory": {status: container("lastState: {terminated: {" + oom + "}}, " + backoff), want: "error OutOfMemory: container c ran out of memory"},
		"recent OOM kill":         {status: running(1, "11:55", oom), want: "warning OutOfMemory: container c ran out of memory, 1 restart"},
		"OOM kill, exit code 0":   {status: running(1, "11:55", "reason: OOMKilled"), want: "warning OutOfMemory: container c ran out of memory, 1 restart"},
		"old OOM kill":            {status: running(1, "11:00", oom)},
		"a child is killed":       {status: ready, event: event("p", "OOMKilling", "11:55", "lost a process"), want: "warning OutOfMemory: lost a process"},
		"a child was killed":      {status: ready, event: event("p", "OOMKilling", "11:00", "lost a process")},

		"terminating":       {meta: "deletionTimestamp: " + at("11:59"), status: crashing},
		"stuck terminating": {meta: "finalizers: [x], deletionTimestamp: " + at("11:00"), want: "warning PodStuckTerminating: a deleted pod waits for the finalizer x"},
		"evicted":           {status: "phase: Failed, reason: Evicted, message: disk", want: "warning PodEvicted: Evicted: disk"},
		"static, evicted": {
			meta: "annotations: {kubernetes.io/config.source: file}", status: "phase: Failed, reason: Evicted, message: disk", want: "error PodEvicted: Evicted: disk",
		},
		"rejected": {status: "phase: Failed, reason: OutOfcpu, message: no cpu", want: "error PodFailed: OutOfcpu: no cpu"},
		"failed":   {status: "phase: Failed, " + container("state: {terminated: {exitCode: 3}}"), want: "warning PodFailed: container c exited with code 3"},
	} {
		t.Run(name, func(t *testing.T) {
			documents := []string{pod("p", tc.meta, tc.status)}
			if tc.event != "" {
				documents = append(documents, tc.event)
			}
			expect(t, input(t, documents...), withObject(tc.want, "Pod ns/p"))
		})
	}
}

func TestPullFailureSuggestsLoadOnlyOnStandaloneNode(t *testing.T) {
	for _, started := range []time.Time{{}, now.Add(-time.Hour)} {
		in := input(t, pod("p", "", container(`state: {waiting: {reason: ErrImagePull, message: "x: not found"}}`)))
		in.Started = started
		hint := Evaluate(in)[0].Hint
		if strings.Contains(string(hint), "holdfast image load") == started.IsZero() {
			t.Errorf("started at %v: the remedy is %q", started, hint)
		}
	}
}

func TestRemedyForSecretsAtComposesPath(t *testing.T) {
	const exit = `reason: StartError, exitCode: 128, message: "mkdirat /rootfs/run/secrets/kubernetes.io: read-only file system"`
	status := container("restartCount: 3, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {" + exit + "}}")
	if got := Evaluate(input(t, pod("p", "", status)))[0].Hint; !strings.Contains(string(got), "automountServiceAccountToken") {
		t.Errorf("got %q, want the field that frees the path", got)
	}
}

func TestMemoryRemedyNamesVolume(t *testing.T) {
	for _, exit := range []string{
		"reason: OOMKilled, exitCode: 137",
		`reason: StartError, exitCode: 128, message: "container init was OOM-killed (memory limit too low?)"`,
	} {
		status := container("restartCount: 3, state: {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {" + exit + "}}")
		text := strings.Replace(pod("p", "", status), "spec: {", "spec: {volumes: [{name: shm, emptyDir: {medium: Memory}}], ", 1)
		if got := Evaluate(input(t, text))[0].Hint; !strings.Contains(string(got), "volume shm") {
			t.Errorf("%s: got %q, want the volume", exit, got)
		}
	}
}

func TestRemedyOfConfigError(t *testing.T) {
	for message, want := range map[string]string{
		"container has runAsNonRoot and image will run as root":           "set securityContext.runAsUser to a number",
		"container has runAsNonRoot and image has non-numeric user (app)": "set securityContext.runAsUser to a number",
		"secret db not found": "create the ConfigMap or Secret",
	} {
		in := input(t, pod("p", "", container("state: {waiting: {reason: CreateContainerConfigError, message: "+message+"}}")))
		if got := Evaluate(in)[0].Hint; !strings.HasPrefix(string(got), want) {
			t.Errorf("%s: got %q, want %q", message, got, want)
		}
	}
}

func TestDeniedSysctlHasARemedy(t *testing.T) {
	const message = "error during container init: open sysctl net.ipv4.ip_unprivileged_port_start file: reopen fd 8: permission denied"
	in := input(t, pod("p", "", unready("11:55")), event("p", "FailedCreatePodSandBox", "11:59", message))
	if problems := expect(t, in, "warning PodNotReady Pod ns/p: a pod cannot start: "+message); !strings.Contains(string(problems[0].Hint), "lxc-pve") {
		t.Errorf("the remedy is %q", problems[0].Hint)
	}
}

func TestPullFailureNamesItsCauseFirst(t *testing.T) {
	const prefix = `Back-off pulling image "x": ErrImagePull: rpc error: code = Unknown desc = failed to pull and unpack image "x": failed to resolve reference "x": `
	for message, want := range map[string]string{
		prefix + `failed to do request: Head "https://reg.example/v2/app/manifests/1": dial tcp 192.0.2.1:443: connect: connection refused`: "connection refused",
		prefix + `failed to do request: Head "https://reg.example/v2/": dial tcp: lookup reg.example on 192.0.2.53:53: no such host`:        "the registry's name does not resolve",
		prefix + `pull access denied, repository does not exist or may require authorization`:                                               "access denied",
		prefix + `reg.example/app:1: not found`: "the registry has no such name or tag",
		prefix + `401 Unauthorized (the mirror m:5000 has no credentials: list it) (access was denied to the credentials from Secret ns/login)`: "the mirror m:5000 has no credentials",
		prefix + `401 Unauthorized (access was denied to the credentials from Secret ns/login)`:                                                 "access denied to the credentials from Secret ns/login",
		prefix + `something new`: "something new",
	} {
		status := container(fmt.Sprintf("state: {waiting: {reason: ImagePullBackOff, message: %q}}", message))
		problems := expect(t, input(t, pod("p", "", status)), "error ImagePullFailed Pod ns/p: "+want+": cannot pull image reg.example/app:1")
		if credentials := strings.Contains(string(problems[0].Hint), "imagePullSecrets"); credentials != (want == "access denied") {
			t.Errorf("%s: the remedy is %q", want, problems[0].Hint)
		}
	}
}

func TestOneCauseIsOneProblem(t *testing.T) {
	service := object("v1", "Service", "web", "", "spec: {selector: {app: web}}")
	autoscaler := object("autoscaling/v2", "HorizontalPodAutoscaler", "web", "",
		`spec: {scaleTargetRef: {kind: Deployment, name: web}}, status: {conditions: [{type: ScalingActive, status: "False", message: no metrics}]}`)
	in := input(t, deployment(`conditions: [{type: Progressing, status: "False"}]`), replicaSet, service, autoscaler,
		pod("a", ofWeb, crashing), pod("b", ofWeb, crashing), pod("c", ofWeb, ready),
		pod("evicted", ofWeb+", creationTimestamp: "+at("01:00"), "phase: Failed, reason: Evicted, message: disk"))
	in.Reported = []health.Problem{{Code: health.PodSyncFailed, Object: health.Pod("ns", "a"), Message: "start container c"}}
	problems := expect(t, in, "error CrashLoop Deployment ns/web: container c exited with code 2, 3 restarts (2 pods)")
	if p := problems[0]; p.Pod != "a" || p.Log != (health.Log{Container: "c", Previous: true}) {
		t.Errorf("got the log %+v of pod %q, want the previous run of c in a", p.Log, p.Pod)
	}
}

func TestNewestPodStandsForItsWorkload(t *testing.T) {
	createdAt := func(clock string) string { return ofWeb + ", creationTimestamp: " + at(clock) }
	in := input(t, deployment(""), replicaSet,
		pod("a", createdAt("01:00"), crashing), pod("b", createdAt("03:00"), crashing), pod("c", createdAt("02:00"), crashing))
	problems := expect(t, in, "error CrashLoop Deployment ns/web: container c exited with code 2, 3 restarts (3 pods)")
	if got := problems[0].Pod; got != "b" {
		t.Errorf("got the pod %q, want b", got)
	}
}

func TestReportedProblemExplainsAnUnreadyPod(t *testing.T) {
	in := input(t, deployment(""), replicaSet, pod("a", ofWeb, unready("11:00")), pod("b", "", unready("11:00")))
	in.Reported = []health.Problem{
		{Code: health.MountFailed, Object: health.Pod("ns", "a"), Message: "waiting for Secret ns/db"},
		{Code: health.NodeNotReady, Object: health.Node(""), Message: "the runtime is down"},
	}
	expect(t, in, "error NodeNotReady Node: the runtime is down", "error MountFailed Deployment ns/web: waiting for Secret ns/db")
}

func TestRuntimeThatIsDownExplainsWhatFails(t *testing.T) {
	in := input(t, object("v1", "Pod", "p", "", "spec: {nodeName: n1}, status: {"+unready("11:00")+"}"))
	in.Reported = []health.Problem{
		{Code: health.RuntimeDown, Object: health.Node("n1"), Message: "containerd does not respond"},
		{Code: health.NodeNotReady, Object: health.Node("n1"), Message: "container runtime is down"},
		{Code: health.PodSyncFailed, Object: health.Pod("ns", "p"), Message: "deadline exceeded"},
	}
	expect(t, in, "error RuntimeDown Node n1: containerd does not respond")
}

func TestWorkloads(t *testing.T) {
	job := func(name, meta, clock, condition string) string {
		return object("batch/v1", "Job", name, "creationTimestamp: "+at(clock)+", "+meta,
			`status: {conditions: [{type: `+condition+`, status: "True", reason: BackoffLimitExceeded, message: too often, lastTransitionTime: `+at(clock)+`}]}`)
	}
	cronJob := func(spec, status string) string {
		return object("batch/v1", "CronJob", "nightly", "creationTimestamp: "+at("01:30"), "spec: {timeZone: UTC, "+spec+"}, status: {"+status+"}")
	}
	autoscaler := func(clock, reason, message string) string {
		return object("autoscaling/v2", "HorizontalPodAutoscaler", "web", "",
			fmt.Sprintf(`status: {conditions: [{type: ScalingActive, status: "False", reason: %s, message: %q, lastTransitionTime: %s}]}`, reason, message, at(clock)))
	}
	claim := func(phase string) string {
		return object("v1", "PersistentVolumeClaim", "data", "", "spec: {volumeName: pv}, status: {phase: "+phase+"}")
	}
	const (
		daily    = `schedule: "0 1 * * *"`
		hourly   = `schedule: "0 * * * *"`
		rolling  = "replicas: 2, updatedReplicas: 1, readyReplicas: 1"
		timedOut = `, conditions: [{type: Progressing, status: "False", message: timed out}]`
	)
	ranAt := func(clock string) string {
		return "lastScheduleTime: " + at(clock) + ", lastSuccessfulTime: " + at(clock)
	}
	ofNightly := owned("CronJob", "nightly")
	user := object("v1", "Pod", "db", "", `spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}, status: {`+unready("11:00")+`}`)
	for name, tc := range map[string]struct {
		documents []string
		want      string
	}{
		"a slow rollout":    {[]string{deployment(rolling), replicaSet, pod("a", ofWeb, unready("11:00"))}, "warning PodNotReady Deployment ns/web: not ready"},
		"past its deadline": {[]string{deployment(rolling + timedOut), replicaSet, pod("a", ofWeb, unready("11:55"))}, "error PodNotReady Deployment ns/web: not ready"},
		"stuck without a cause": {
			[]string{deployment(rolling + timedOut)}, "error RolloutStuck Deployment ns/web: the rollout is stuck: timed out",
		},
		"over quota": {
			[]string{deployment(""), replicaSet, event("web-1", "FailedCreate", "11:58", "exceeded quota")}, "error PodCreateFailed Deployment ns/web: exceeded quota",
		},
		"an earlier revision was rejected": {
			[]string{deployment(""), strings.Replace(replicaSet, "spec: {}", "spec: {replicas: 0}", 1), event("web-1", "FailedCreate", "11:58", "forbidden")}, "",
		},
		"creates pods again": {
			[]string{deployment(""), replicaSet, event("web-1", "FailedCreate", "11:58", "exceeded quota"), pod("a", ofWeb+", creationTimestamp: "+at("11:59"), ready)}, "",
		},
		"recently evicted": {
			[]string{deployment(""), replicaSet, pod("a", ofWeb+", creationTimestamp: "+at("11:55"), "phase: Failed, reason: Evicted, message: disk")},
			"warning PodEvicted Deployment ns/web: Evicted: disk",
		},

		"a failed Job": {
			[]string{job("once", "", "11:00", "Failed"), pod("a", owned("Job", "once"), "phase: Failed, "+container("state: {terminated: {exitCode: 3}}"))},
			"error JobFailed Job ns/once: container c exited with code 3 (BackoffLimitExceeded)",
		},
		"a Job that retries": {[]string{job("once", "", "11:00", "Suspended"), pod("a", owned("Job", "once"), "phase: Failed")}, ""},
		"a Job that keeps failing": {
			[]string{
				object("batch/v1", "Job", "once", "creationTimestamp: "+at("11:00"), "status: {failed: 3}"),
				pod("a", owned("Job", "once"), "phase: Failed, "+container("state: {terminated: {exitCode: 3}}")),
			},
			"warning JobFailed Job ns/once: 3 attempts have failed: container c exited with code 3",
		},
		"the last run failed": {
			[]string{cronJob(daily, ""), job("n1", ofNightly, "09:00", "Failed"), job("n2", ofNightly, "10:00", "Failed"), job("n3", ofNightly, "11:00", "Suspended")},
			"error JobFailed CronJob ns/nightly: the last run failed: too often (BackoffLimitExceeded)",
		},
		"a later run succeeded":             {[]string{cronJob(daily, ""), job("n1", ofNightly, "09:00", "Failed"), job("n2", ofNightly, "10:00", "Complete")}, ""},
		"a later run succeeded and is gone": {[]string{cronJob(daily, "lastSuccessfulTime: "+at("10:00")), job("n1", ofNightly, "09:00", "Failed")}, ""},
		"on schedule":                       {[]string{cronJob(hourly, ranAt("11:00"))}, ""},
		"suspended":                         {[]string{cronJob(hourly+", suspend: true", "")}, ""},
		"missed its schedule": {
			[]string{cronJob(hourly, ranAt("10:00"))}, "warning ScheduleMissed CronJob ns/nightly: a run that was due 60m ago has not started",
		},
		"briefly delayed by its last run": {
			[]string{cronJob(`schedule: "*/5 * * * *"`, "active: [{name: n1}], lastSuccessfulTime: "+at("11:41")+", lastScheduleTime: "+at("11:45"))}, "",
		},
		"held up by its last run": {
			[]string{cronJob(hourly, "active: [{name: n1}], lastSuccessfulTime: "+at("09:01")+", lastScheduleTime: "+at("10:00"))},
			"warning ScheduleMissed CronJob ns/nightly: Job n1 is still running, so a run that was due 60m ago has not started",
		},

		"an autoscaler without requests": {
			[]string{autoscaler("12:00", "FailedGetResourceMetric", "the HPA was unable to compute the replica count: missing request for cpu")},
			"error AutoscalerFailing HorizontalPodAutoscaler ns/web: missing request for cpu",
		},
		"an autoscaler that waits for metrics": {[]string{autoscaler("11:59", "FailedGetResourceMetric", "no metrics")}, ""},
		"an autoscaler that gets none": {
			[]string{autoscaler("11:00", "FailedGetResourceMetric", "no metrics")}, "error AutoscalerFailing HorizontalPodAutoscaler ns/web: no metrics",
		},
		"an autoscaler of no replicas": {[]string{autoscaler("11:00", "ScalingDisabled", "zero")}, ""},

		"a selector with a typo": {
			[]string{deployment(""), object("v1", "Service", "web", "", "spec: {selector: {app: wbe}}")},
			"warning ServiceWithoutEndpoints Service ns/web: no endpoints: no pod has the labels app=wbe",
		},
		"a published selector with a typo": {
			[]string{deployment(""), object("v1", "Service", "web", "labels: {"+wellknown.ManifestLabel+": 'true'}", "spec: {type: LoadBalancer, selector: {app: wbe}}")},
			"error ServiceWithoutEndpoints Service ns/web: no endpoints: no pod has the labels app=wbe",
		},
		"a Service of a workload without pods": {[]string{deployment(""), object("v1", "Service", "web", "", "spec: {selector: {app: web}}")}, ""},
		"a missing port": {
			[]string{
				object("v1", "Service", "web", "", "spec: {ports: [{name: a, port: 80, targetPort: http}, {name: b, port: 81, targetPort: admin}]}"),
				object("discovery.k8s.io/v1", "EndpointSlice", "a", "labels: {kubernetes.io/service-name: web}", "ports: [{name: a}], endpoints: [{addresses: [10.1.0.2]}]"),
			},
			`warning TargetPortMissing Service ns/web: spec.ports[1].targetPort: no selected pod has a port named "admin"`,
		},
		"an Ingress without a controller": {
			[]string{object("networking.k8s.io/v1", "Ingress", "web", "", "spec: {}")},
			`warning IngressWithoutController Ingress ns/web: Ingress "web" has no controller: no IngressClass exists`,
		},
		"an Ingress that leads to missing ports": {
			[]string{
				object("networking.k8s.io/v1", "IngressClass", "c", "", "spec: {}"),
				object("v1", "Service", "web", "", "spec: {ports: [{name: http, port: 80, targetPort: 8080}]}"),
				object("v1", "Service", "nas", "", "spec: {type: ExternalName, externalName: nas.example.com}"),
				object("networking.k8s.io/v1", "Ingress", "web", "", `spec: {ingressClassName: c, rules: [{http: {paths: [
					{backend: {service: {name: web, port: {name: http}}}}, {backend: {service: {name: web, port: {name: htpp}}}},
					{backend: {service: {name: web, port: {number: 8080}}}}, {backend: {service: {name: nas, port: {number: 5000}}}}]}}]}`),
			},
			"warning IngressServiceMissing Ingress ns/web: Service web has no port 8080, and Service web has no port htpp",
		},
		"an Ingress that leads to a missing Service": {
			[]string{
				object("networking.k8s.io/v1", "IngressClass", "c", "", "spec: {}"),
				object("v1", "Service", "web", "", "spec: {ports: [{port: 80}]}"),
				object("networking.k8s.io/v1", "Ingress", "web", "", `spec: {ingressClassName: c, defaultBackend: {service: {name: gone}}, rules: [{host: a},
					{http: {paths: [{backend: {service: {name: web, port: {number: 80}}}}, {backend: {service: {name: wbe}}}, {backend: {resource: {name: bucket}}}]}}]}`),
			},
			"warning IngressServiceMissing Ingress ns/web: its namespace has no Service named gone or wbe",
		},

		"a claim that waits for a pod": {[]string{claim("Pending")}, ""},
		"a claim without a class": {
			[]string{claim("Pending"), user, event("data", "ProvisioningFailed", "11:59", "no such class")}, "error ClaimUnbound PersistentVolumeClaim ns/data: no such class",
		},
		"bound at last": {[]string{claim("Bound"), event("data", "ProvisioningFailed", "11:59", "no such class")}, ""},
		"a lost claim":  {[]string{claim("Lost")}, "warning ClaimUnbound PersistentVolumeClaim ns/data: its volume pv no longer exists"},
	} {
		t.Run(name, func(t *testing.T) { expect(t, input(t, tc.documents...), tc.want) })
	}
}

func TestNodeThatIsDownExplainsItsPods(t *testing.T) {
	in := input(t, object("v1", "Pod", "p", "", "spec: {nodeName: n1}, status: {"+unready("11:00")+"}"))
	in.Nodes = []*v1.Node{decode[v1.Node](t, `{metadata: {name: n1}, status: {conditions: [{type: Ready, status: Unknown, message: no heartbeat}]}}`)}
	expect(t, in, "error NodeUnhealthy Node n1: Ready: no heartbeat")
}

// withObject inserts an object into "error Code: message".
func withObject(line, object string) string { return strings.Replace(line, ": ", " "+object+": ", 1) }
