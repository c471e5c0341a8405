package dashboard

import (
	"net/http"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/fakes/clustersim"
)

func TestWorkloadPage(t *testing.T) {
	t.Parallel()
	api := clustersim.Generate(1, 1)
	api.Set("deployments", decode[appsv1.DeploymentList](t, `items:
- metadata: {namespace: a, name: web, uid: web, annotations: {deployment.kubernetes.io/revision: "3", password: hunter2}}
  spec:
    replicas: 2
    template:
      metadata: {labels: {app: web}}
      spec: {containers: [{name: main, image: "web:2", args: [hunter2]}]}
  status: {replicas: 3, updatedReplicas: 1, readyReplicas: 1}`))
	api.Set("pods", decode[v1.PodList](t, `items:
- metadata: {namespace: a, name: web-5d-x, labels: {pod-template-hash: 5d}, ownerReferences: [{kind: ReplicaSet, name: web-5d, uid: rs, controller: true}]}
  spec: {containers: [{name: main}], volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}
  status: {containerStatuses: [{name: main, state: {waiting: {reason: ErrImageNeverPull}}}]}`))
	api.Set("horizontalpodautoscalers", decode[autoscalingv2.HorizontalPodAutoscalerList](t, `items:
- metadata: {namespace: a, name: web}
  spec: {scaleTargetRef: {kind: Deployment, name: web}, maxReplicas: 5, metrics: [{resource: {name: cpu, target: {averageUtilization: 70}}}]}
  status: {currentReplicas: 2, desiredReplicas: 3, currentMetrics: [{resource: {name: cpu, current: {averageUtilization: 90}}}]}`))
	api.Set("services", decode[v1.ServiceList](t, `items:
- {metadata: {namespace: a, name: web}, spec: {selector: {app: web}, clusterIP: 10.96.0.5, ports: [{port: 80, protocol: TCP}, {port: 53, protocol: UDP}]}}`))
	api.Set("ingresses", decode[networkingv1.IngressList](t, `items:
- metadata: {namespace: a, name: web}
  spec:
    tls: [{hosts: [shop.example.test]}]
    rules:
    - {host: shop.example.test, http: {paths: [{path: /cart, backend: {service: {name: web}}}]}}
    - {host: other.example.test, http: {paths: [{backend: {service: {name: other}}}]}}`))
	api.Set("persistentvolumeclaims", decode[v1.PersistentVolumeClaimList](t, `items: [{metadata: {namespace: a, name: data}, status: {phase: Bound, capacity: {storage: 100}}}]`))
	api.Set(v1alpha1.Volumes, decode[v1alpha1.List[v1alpha1.VolumeMetrics]](t, `items:
- {metadata: {namespace: a, name: data}, usedBytes: 293, availableBytes: 0, capacityBytes: 100, history: {usedBytes: {mean: 200, peak: 293, means: [200], peaks: [293]}}}`))
	api.Set(v1alpha1.WorkloadUsages, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("names") == "deployment.web" && r.FormValue("window") == "168h0m0s" {
			_, _ = w.Write([]byte(`{"items":[{"history":{"step":"1h","memoryBytes":{"mean":5,"peak":7,"means":[5],"peaks":[7]}}}]}`))
		} else {
			_, _ = w.Write([]byte("{}"))
		}
	}))
	api.Set("cronjobs", decode[batchv1.CronJobList](t, `items:
- {metadata: {namespace: a, name: backup}, spec: {schedule: "0 3 * * *", suspend: true}, status: {lastScheduleTime: "2001-01-01T00:00:00Z"}}`))

	s := start(t, api)
	const web = "workloads/a/deployment/web?window=week"
	s.shows(t, web, "web Failing", "Ready 1/2", "Rollout 1 of 2 updated, older pods remain", "Image web:2",
		"1 to 5 replicas, now 2, scaling to 3 cpu 90%, target 70%", "shop.example.test/cart", "imagePullPolicy is Never", "more than its size",
		"in the last week", "7 days ago", "peak 7 B", "web-5d-x", "10.96.0.5:80", "data 293% 293 B of 100 B", "Log of all pods")
	markup := s.markup(t, web)
	for text, want := range map[string]bool{
		`href="https://shop.example.test/cart"`: true, `href="http://10.96.0.5`: false, "other.example": false, "hunter2": false,
	} {
		if strings.Contains(markup, text) != want {
			t.Errorf("the page has %s: %t, want %t", text, !want, want)
		}
	}
	s.shows(t, "workloads/a/cronjob/backup", "backup Paused", "Schedule 0 3 * * *", "Last success never", "Next run none", "No pods")
	s.shows(t, "workloads/a/deployment/gone", "There is no such workload")
	s.shows(t, "storage/a/data", "data Bound", "293% 293 B of 100 B", "web-5d-x", "more than its size", "Used 293 B", "size 100 B")
	s.shows(t, "storage/a/gone", "There is no such claim")
}
