package localapi

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/localapi/accounts"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// testSuggestedQuota checks that the quota admits ordinary objects, and that the API enforces each of its keys.
func testSuggestedQuota(t *testing.T, s *Server) {
	const namespace = "suggested-quota"
	ctx := t.Context()
	client := clientFor(t, s.AdminConfig())
	limited := limitedClient(t, s, namespace)
	manager := accounts.New(client, "", nil)

	manifest, err := manager.SuggestQuota(ctx, namespace)
	testkit.Must(t, err)
	quota := &corev1.ResourceQuota{}
	testkit.Must(t, yaml.UnmarshalStrict([]byte(manifest), quota))
	quotas := client.CoreV1().ResourceQuotas(namespace)
	_, err = quotas.Create(ctx, quota, metav1.CreateOptions{})
	testkit.Must(t, err)
	if again, err := manager.SuggestQuota(ctx, namespace); err != nil || again != "" {
		t.Errorf("with a quota: got %q, %v; want no suggestion", again, err)
	}

	const (
		pod      = `{containers: [{name: c, image: i}], restartPolicy: %s}`
		workload = `{selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: ` + pod + `}}`
		job      = `{template: {spec: ` + pod + `}}`
	)
	specs := map[corev1.ResourceName]string{
		"services":                `{ports: [{port: 80}]}`,
		"pods":                    fmt.Sprintf(pod, "Always"),
		"count/pods":              fmt.Sprintf(pod, "Always"),
		"persistentvolumeclaims":  `{accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Gi}}}`,
		"count/deployments.apps":  fmt.Sprintf(workload, "Always"),
		"count/replicasets.apps":  fmt.Sprintf(workload, "Always"),
		"count/statefulsets.apps": fmt.Sprintf(workload, "Always"),
		"count/daemonsets.apps":   fmt.Sprintf(workload, "Always"),
		"count/jobs.batch":        fmt.Sprintf(job, "Never"),
		"count/cronjobs.batch":    fmt.Sprintf(`{schedule: "@daily", jobTemplate: {spec: `+job+`}}`, "Never"),

		"count/ingresses.networking.k8s.io": `{defaultBackend: {service: {name: s, port: {number: 80}}}}`,
	}
	// create makes a dry run with an object that counts toward a key.
	create := func(key corev1.ResourceName) error {
		name, isCount := strings.CutPrefix(string(key), "count/")
		plural, group, _ := strings.Cut(name, ".")
		root := "/api/v1"
		if isCount && group != "" {
			root = "/apis/" + group + "/v1"
		}
		body := "metadata: {name: probe}\n"
		if spec := specs[key]; spec != "" {
			body += "spec: " + spec
		}
		return limited.Discovery().RESTClient().Post().AbsPath(root, "namespaces", namespace, plural).Param("dryRun", "All").
			SetHeader("Content-Type", "application/yaml").Body([]byte(body)).Do(ctx).Error()
	}
	isExceeded := func(key corev1.ResourceName) bool {
		err := create(key)
		return err != nil && strings.Contains(err.Error(), "exceeded quota") && strings.Contains(err.Error(), string(key)+"=0")
	}

	testkit.Until(t, "the usage of every key", func() bool {
		quota, err = quotas.Get(ctx, quota.Name, metav1.GetOptions{})
		testkit.Must(t, err)
		return len(quota.Status.Used) == len(quota.Spec.Hard)
	})
	for key := range quota.Spec.Hard {
		testkit.Until(t, "the admission of "+string(key), func() bool { return create(key) == nil })
		quota.Spec.Hard[key] = resource.Quantity{}
	}

	quota.ResourceVersion = ""
	_, err = quotas.Update(ctx, quota, metav1.UpdateOptions{})
	testkit.Must(t, err)
	for key := range quota.Spec.Hard {
		testkit.Until(t, "the enforcement of "+string(key), func() bool { return isExceeded(key) })
	}
}
