package rules

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestOversizedWorkload(t *testing.T) {
	const noPlace = `conditions: [{type: PodScheduled, status: "False", message: Too many pods}]`
	documents := []string{deployment("readyReplicas: 2"), replicaSet}
	for i := range 2 {
		documents = append(documents, object("v1", "Pod", fmt.Sprint("bound", i), ofWeb, "spec: {nodeName: edge}, status: {"+ready+"}"))
	}
	for i := range 3 {
		documents = append(documents, pod(fmt.Sprint("waiting", i), ofWeb+", creationTimestamp: "+at("11:59:50"), noPlace))
		in := input(t, documents...)
		in.Started = now.Add(-time.Hour)
		if got := Evaluate(in); len(got) != 1 || got[0].IsError() != (i == 2) {
			t.Errorf("%d pods wait: got %v, want an error only if most do", i+1, got)
		}
	}
}

func TestOverlappingRuns(t *testing.T) {
	for lastSuccess, want := range map[string]bool{"11:57:30": true, "11:59:30": false} {
		documents := []string{object("batch/v1", "CronJob", "sync", "", `spec: {schedule: "* * * * *"}, status: {lastSuccessfulTime: `+at(lastSuccess)+"}")}
		for i, created := range []string{"11:58", "11:59", "12:00"} {
			documents = append(documents, object("batch/v1", "Job", fmt.Sprint("sync-", i), owned("CronJob", "sync")+", creationTimestamp: "+at(created), "status: {active: 1}"))
		}
		if got := Evaluate(input(t, documents...)); health.Has(got, health.RunsOverlap) != want {
			t.Errorf("last success at %s: got %v, want RunsOverlap = %t", lastSuccess, got, want)
		}
	}
}
