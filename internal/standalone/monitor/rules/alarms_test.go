package rules

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/localapi/customstatus"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/portcheck"
)

func TestCronJobWithoutItsJobs(t *testing.T) {
	const (
		gone     = "error JobFailed CronJob ns/hourly: the last run failed or was stopped, and its Job is gone; "
		isActive = ", active: [{name: j}]"
	)
	scheduled := "lastScheduleTime: " + at("12:00")
	succeeded := func(clock string) string { return scheduled + ", lastSuccessfulTime: " + at(clock) }
	for name, tc := range map[string]struct {
		meta, status string
		uptime       time.Duration
		wasFailing   bool
		want         string
	}{
		"has never succeeded":          {status: scheduled, want: gone + "no run has succeeded yet"},
		"succeeded earlier":            {status: succeeded("11:01"), want: gone + "the last success was 59m ago"},
		"succeeded within the second":  {status: succeeded("12:00")},
		"runs after a success":         {status: succeeded("11:01") + isActive},
		"runs after a failure":         {status: succeeded("10:01") + isActive, want: gone + "the last success was 119m ago"},
		"runs after the node was down": {status: succeeded("02:01") + isActive, uptime: time.Minute},
		"fails across a restart": {
			status: scheduled + isActive, uptime: time.Minute, wasFailing: true, want: gone + "no run has succeeded yet",
		},
		"succeeded before a restart": {status: succeeded("11:01") + isActive, uptime: time.Minute, wasFailing: true},
		"runs twice after a failure": {
			status: succeeded("09:01") + ", active: [{name: i}, {name: j}]", want: gone + "the last success was 179m ago",
		},
		"runs twice":                {status: succeeded("10:01") + ", active: [{name: i}, {name: j}]"},
		"runs after it was resumed": {meta: "managedFields: [{time: " + at("11:30") + "}]", status: succeeded("02:01") + isActive},
		"was corrected":             {meta: "managedFields: [{time: " + at("12:00:01") + "}]", status: scheduled},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(t, object("batch/v1", "CronJob", "hourly", "creationTimestamp: "+at("01:30")+", "+tc.meta,
				`spec: {timeZone: UTC, schedule: "0 * * * *"}, status: {`+tc.status+"}"))
			if tc.uptime > 0 {
				in.Started = now.Add(-tc.uptime)
			}
			if tc.wasFailing {
				cronJob := health.Object{Kind: "CronJob", Namespace: "ns", Name: "hourly"}
				in.Ongoing = []health.Problem{{Code: health.JobFailed, Severity: health.Error, Object: cronJob}}
			}
			expect(t, in, tc.want)
		})
	}
}

func TestCronJobRunsOnceAMinuteAtMost(t *testing.T) {
	for name, tc := range map[string]struct {
		status string
		failed bool
	}{
		"all runs hang":            {status: "active: [{name: h}, {name: i}, {name: j}]"},
		"hangs after a success":    {status: "active: [{name: j}], lastSuccessfulTime: " + at("11:58:04")},
		"succeeded in this minute": {status: "lastSuccessfulTime: " + at("11:59:04")},
		"runs after a failure":     {status: "active: [{name: j}], lastSuccessfulTime: " + at("11:57:30"), failed: true},
		"has failed":               {status: "lastSuccessfulTime: " + at("11:58:04"), failed: true},
	} {
		got := Evaluate(input(t, object("batch/v1", "CronJob", "often", "creationTimestamp: "+at("11:57:22"),
			`spec: {schedule: "@every 5s"}, status: {lastScheduleTime: `+at("11:59:07")+", "+tc.status+"}")))
		if health.Has(got, health.JobFailed) != tc.failed {
			t.Errorf("%s: got %v, want JobFailed = %t", name, got, tc.failed)
		}
	}
}

func TestJobDeletedByItsTTL(t *testing.T) {
	event := func(reason, clock string) string {
		return object("v1", "Event", "e", "", "type: Warning, reason: "+reason+", lastTimestamp: "+at(clock)+
			", involvedObject: {kind: Job, namespace: ns, name: migrate, uid: old}")
	}
	failed := event("BackoffLimitExceeded", "11:58")
	for name, tc := range map[string]struct {
		documents  []string
		undeclared bool
		want       string
	}{
		"has failed":      {documents: []string{failed}, want: "warning JobFailed Job ns/migrate: a run failed (BackoffLimitExceeded), and ttlSecondsAfterFinished has deleted the Job"},
		"failed long ago": {documents: []string{event("DeadlineExceeded", "11:40")}},
		"has not failed":  {documents: []string{event("FailedCreate", "11:58")}},
		"runs again":      {documents: []string{failed, object("batch/v1", "Job", "migrate", "", "spec: {}")}},
		"has no manifest": {documents: []string{failed}, undeclared: true},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(t, tc.documents...)
			if !tc.undeclared {
				in.DeclaredJobs = []health.Object{{Kind: "Job", Namespace: "ns", Name: "migrate"}}
			}
			expect(t, in, tc.want)
		})
	}
}

func TestSlowStart(t *testing.T) {
	const (
		starting = "containerStatuses: [{name: c, started: false, state: {running: {}}}]"
		started  = "containerStatuses: [{name: c, started: true, state: {running: {}}}]"
		down     = "error PodNotReady Deployment ns/web: "
	)
	probe := func(attempts int) string {
		return fmt.Sprintf("containers: [{name: c, startupProbe: {periodSeconds: 10, failureThreshold: %d}}]", attempts)
	}
	for name, tc := range map[string]struct{ spec, status, since, want string }{
		"within the probe's time":  {probe(30), starting, "11:56", ""},
		"beyond the probe's time":  {probe(30), starting, "11:54", down + "container c runs, but is not ready"},
		"started, but not ready":   {probe(30), started, "11:56", down + "container c runs, but is not ready"},
		"a probe that takes a day": {probe(8640), starting, "11:49", down + "container c runs, but is not ready"},
		"in an init container": {
			"initContainers: [{name: i}]", "initContainerStatuses: [{name: i, state: {running: {}}}]", "11:56", down + "init container i has not finished",
		},
	} {
		t.Run(name, func(t *testing.T) {
			rest := fmt.Sprintf("spec: {%s}, status: {%s, %s}", tc.spec, unready(tc.since), tc.status)
			expect(t, input(t, deployment(""), replicaSet, object("v1", "Pod", "p", ofWeb, rest)), tc.want)
		})
	}
}

func TestPodAtWork(t *testing.T) {
	const running, waiting = "state: {running: {}}", "state: {waiting: {reason: PodInitializing}}"
	const unhealthy = "error PodNotReady Job ns/j: "
	for name, tc := range map[string]struct{ spec, status, want string }{
		"in an init container":   {"", "initContainerStatuses: [{name: i, " + running + "}], " + container(waiting), ""},
		"one container finished": {"", "containerStatuses: [{name: a, state: {terminated: {}}}, {name: b, " + running + "}]", ""},
		"nothing runs":           {"", container(waiting), unhealthy + "a pod is still starting"},
		"only a sidecar runs": {
			"initContainers: [{name: i, restartPolicy: Always}]", "initContainerStatuses: [{name: i, " + running + "}], " + container(waiting),
			unhealthy + "container i runs, but is not ready",
		},
	} {
		t.Run(name, func(t *testing.T) {
			rest := fmt.Sprintf("spec: {restartPolicy: Never, %s}, status: {%s, %s}", tc.spec, unready("11:00"), tc.status)
			expect(t, input(t, object("v1", "Pod", "p", owned("Job", "j"), rest)), tc.want)
		})
	}
}

func TestOutageIsAnError(t *testing.T) {
	const rolling = "replicas: 2, updatedReplicas: 1"
	expect(t, input(t, deployment(rolling), replicaSet, pod("a", ofWeb, unready("11:57"))), "error PodNotReady Deployment ns/web: not ready")
	expect(t, input(t, deployment(rolling), replicaSet, pod("a", ofWeb, unready("11:59"))))
	expect(t, input(t, deployment("readyReplicas: 1"), replicaSet, pod("a", ofWeb, unready("11:57"))), "warning PodNotReady Deployment ns/web: not ready")
}

func TestServicesThatMaySelectNothing(t *testing.T) {
	const ofChart = "labels: {app.kubernetes.io/managed-by: Helm}"
	expect(t, input(t,
		object("v1", "Service", "db-ro", owned("Cluster", "db"), "spec: {selector: {role: replica}}"),
		object("v1", "Service", "kube-etcd", ofChart, "spec: {clusterIP: None, selector: {component: etcd}}"),
		object("v1", "Service", "web", ofChart, "spec: {selector: {app: web}}"),
	), "warning ServiceWithoutEndpoints Service ns/web: no endpoints: no pod has the labels app=web")
}

func TestRefusedPorts(t *testing.T) {
	const refused = " TargetPortRefused Service ns/web: spec.ports[0].targetPort: its ready pods refuse connections to TCP port 80"
	for name, tc := range map[string]struct {
		meta     string
		allPorts bool
		want     string
	}{
		"all ports":             {"", true, "error" + refused},
		"one port":              {"", false, "warning" + refused},
		"all generated ports":   {owned("Cluster", "db"), true, "error" + refused},
		"one generated port":    {owned("Cluster", "db"), false, ""},
		"one port of a chart's": {"labels: {heritage: Helm}", false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(t, object("v1", "Service", "web", tc.meta, "spec: {}"), pod("p", "", ready))
			in.Refused = []portcheck.Refusal{{Service: in.Services[0], Pod: in.Pods[0], Port: 80, AllPorts: tc.allPorts}}
			expect(t, in, tc.want)
		})
	}
}

func TestCustomResources(t *testing.T) {
	resource := func(name string, r customstatus.Resource) customstatus.Resource {
		r.Object = health.Object{Kind: "Certificate", Namespace: "ns", Name: name}
		return r
	}
	in := input(t)
	in.Resources = []customstatus.Resource{
		resource("issuing", customstatus.Resource{Unready: true, Since: now.Add(-4 * time.Minute)}),
		resource("failed", customstatus.Resource{Unready: true, Since: now.Add(-6 * time.Minute), Cause: "no issuer"}),
		resource("stalled", customstatus.Resource{Stalled: true, Since: now}),
		resource("renewing", customstatus.Resource{Renewal: now.Add(-time.Minute)}),
		resource("overdue", customstatus.Resource{Renewal: now.Add(-5 * time.Hour)}),
		resource("reconciling", customstatus.Resource{Unknown: true, Since: now.Add(-9 * time.Minute)}),
		resource("undecided", customstatus.Resource{Unknown: true, Since: now.Add(-11 * time.Minute), Cause: "waiting"}),
		resource("retrying", customstatus.Resource{Unknown: true, Since: now, Cause: "in progress"}),
	}
	retrying := health.Object{Kind: "Certificate", Namespace: "ns", Name: "retrying"}
	in.Ongoing = []health.Problem{{Code: health.ResourceNotReady, Severity: health.Error, Object: retrying}}
	expect(t, in,
		"error ResourceNotReady Certificate ns/failed: is not ready: no issuer",
		"error ResourceNotReady Certificate ns/retrying: is not ready: in progress",
		"error ResourceNotReady Certificate ns/stalled: has stalled: its controller gives no reason",
		"warning RenewalOverdue Certificate ns/overdue: its renewal was due 5h ago",
		"warning ResourceNotReady Certificate ns/undecided: its readiness is still unknown: waiting")
}

func TestClaimDeletedUnderAPod(t *testing.T) {
	claim := object("v1", "PersistentVolumeClaim", "data", "finalizers: [x], deletionTimestamp: "+at("11:59"), "spec: {volumeName: pv}, status: {phase: Bound}")
	user := func(meta string) string {
		return object("v1", "Pod", "db", meta, "spec: {nodeName: n1, volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}, status: {"+ready+"}")
	}
	expect(t, input(t, claim, user(owned("Cluster", "db"))), "warning ClaimDeleting PersistentVolumeClaim ns/data: "+
		"the claim is being deleted: as soon as pod db stops, its data is deleted, unless the volume's reclaim policy is Retain")
	expect(t, input(t, claim, user("finalizers: [x], deletionTimestamp: "+at("12:00"))))
	expect(t, input(t, strings.Replace(claim, "Bound", "Pending", 1), user(owned("Cluster", "db")))) // it can name any volume

	in := input(t, claim, user(owned("StatefulSet", "db")))
	set := health.Object{Kind: "StatefulSet", Namespace: "ns", Name: "db"}
	in.Reported = []health.Problem{{Code: health.ClaimDeleting, Severity: health.Warning, File: "db.yaml", Object: set, Message: "known"}}
	expect(t, in, "warning ClaimDeleting db.yaml: StatefulSet ns/db: known")
}

func TestSilences(t *testing.T) {
	service := func(name, codes string) string {
		return object("v1", "Service", name, fmt.Sprintf("annotations: {holdfast.dev/silence: %q}", codes), "spec: {selector: {app: none}}")
	}
	in := input(t, service("annotated", "CrashLoop, ServiceWithoutEndpoints"), service("listed", ""), service("other", "CrashLoop"), service("typo", "NoEndpoints,a,b"))
	in.Reported = []health.Problem{
		{Code: health.HostUnfit, Object: health.Object{Kind: "Host"}, Field: "swap"},
		{Code: health.HostUnfit, Object: health.Object{Kind: "Host"}, Field: "clock"},
	}
	in.Silences = []health.Silence{
		{Code: health.ServiceWithoutEndpoints, Object: health.ParseObject("Service ns/listed")},
		{Code: health.HostUnfit, Field: "swap"},
	}
	keys := func(problems []health.Problem) (all []health.Key) {
		for _, p := range problems {
			all = append(all, p.Key())
		}
		return all
	}
	shown, silenced := health.SplitSilenced(Evaluate(in))
	if got, want := fmt.Sprint(keys(silenced)), "[HostUnfit Host swap ServiceWithoutEndpoints Service ns/annotated ServiceWithoutEndpoints Service ns/listed]"; got != want {
		t.Errorf("silenced: %s, want %s", got, want)
	}
	if len(shown) != 4 || !health.Has(shown, health.IneffectiveField) {
		t.Errorf("shown: %v, want the other three and the first unknown code", keys(shown))
	}
}
