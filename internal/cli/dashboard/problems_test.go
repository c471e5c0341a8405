package dashboard

import (
	"slices"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/standalone/control/statusapi"
	"github.com/holdfast-dev/holdfast/test/fakes/clustersim"
)

func wantObjects(t *testing.T, problems []problem, want ...string) {
	t.Helper()
	var got []string
	for _, p := range problems {
		got = append(got, p.Object)
	}
	if !slices.Equal(got, want) {
		t.Errorf("got problems of %q, want %q", got, want)
	}
}

func TestJobProblems(t *testing.T) {
	job := func(name, cronJob, hour, condition string) *batchv1.Job {
		j := decode[batchv1.Job](t, `
metadata:
  {namespace: a, name: `+name+`, creationTimestamp: "2026-01-01T`+hour+`:00:00Z", ownerReferences: [{kind: CronJob, controller: true, uid: "`+cronJob+`"}]}
status: {conditions: [{type: `+condition+`, status: "True"}]}`)
		if cronJob == "" {
			j.OwnerReferences = nil
		}
		return j
	}
	wantObjects(t, jobProblems([]*batchv1.Job{
		job("failed", "", "01", "Failed"), job("done", "", "02", "Complete"),
		job("recovered-1", "r", "03", "Failed"), job("recovered-2", "r", "04", "Complete"),
		job("broken-1", "b", "05", "Failed"), job("broken-2", "b", "06", "Failed"), job("broken-3", "b", "07", "Suspended"),
	}), "Job a/broken-2", "Job a/failed")
}

func TestFullEphemeralVolumes(t *testing.T) {
	row := func(kind string, used int64) volumeRow {
		return volumeRow{Namespace: "a", Pod: "web", Name: "tmp", Kind: kind, Fill: newBar(used, 100), untilFull: never}
	}
	wantObjects(t, volumeProblems([]volumeRow{row("emptyDir", 95), row("emptyDir", 50), row("image", 100)}), "emptyDir tmp of Pod a/web")
}

func TestVolumeOnSharedFilesystem(t *testing.T) {
	problems := volumeProblems(claimRows(decode[v1alpha1.List[v1alpha1.VolumeMetrics]](t, `items:
- {usedBytes: 1, availableBytes: 3600, growth: {window: 15m, bytesPerSecond: 1, timeUntilFull: 1h}}
- {usedBytes: 1, availableBytes: 3600, growth: {window: 15m, bytesPerSecond: 0.1, timeUntilFull: 1h}}`).Items))
	if len(problems) != 2 || !strings.Contains(problems[0].Remedy, "enlarge") || !strings.Contains(problems[1].Message, "other data") {
		t.Errorf("got %+v, want a claim that fills itself, and one that its neighbours fill", problems)
	}
}

func TestNodeExplainsAnUnreadyPod(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	api.Set("pods", decode[v1.PodList](t, `items:
- {metadata: {namespace: a, name: web}, spec: {containers: [{name: main}]}, status: {conditions: [{type: Ready, status: "False"}]}}`))
	api.Set("status", statusapi.Status{Problems: []statusapi.Problem{
		{Problem: health.Problem{Object: health.Pod("a", "other"), Message: "unrelated"}},
		{Problem: health.Problem{Object: health.Pod("a", "web"), Message: "waiting for Secret a/db"}},
	}})
	s := start(t, api)
	s.shows(t, "", "2 problems", "Pod a/web waiting for Secret a/db see the pod's events")
	s.shows(t, "pods/a/web", "Age Error Pod a/web waiting for Secret a/db see the pod's events CPU")
}

func TestUnprovisionedClaimIsOneChain(t *testing.T) {
	claim := decode[v1.PersistentVolumeClaim](t, "metadata: {namespace: a, name: data}")
	entries := []lifecycle.Status{{Claim: "a/data", State: lifecycle.StateFailed}, {Path: "/mnt/free"}}
	chains := joinChains(entries, nil, nil, []*v1.PersistentVolumeClaim{claim}, nil)
	if len(chains) != 2 || chains[0].Claim != claim || chains[0].Disk.State.Level != bad || chains[1].Claim != nil {
		t.Errorf("got %+v, want the claim with its failure, and the free disk", chains)
	}
}
