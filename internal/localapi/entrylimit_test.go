package localapi

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestCountEntries(t *testing.T) {
	limits := corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("123456789012345678901234567890")}
	for name, test := range map[string]struct {
		object any
		want   int
	}{
		"no object":      {nil, 0},
		"bytes":          {&corev1.Secret{Data: map[string][]byte{"key": make([]byte, 1<<20)}}, 1},
		"metadata":       {&metav1.ObjectMeta{Labels: map[string]string{"a": "", "b": ""}, Finalizers: []string{"c"}, CreationTimestamp: metav1.Now()}, 3},
		"managed fields": {&metav1.ObjectMeta{ManagedFields: make([]metav1.ManagedFieldsEntry, 3)}, 0},
		"nested":         {&corev1.PodSpec{Containers: []corev1.Container{{Args: []string{"a", "b"}, Resources: corev1.ResourceRequirements{Limits: limits}}}}, 4},
	} {
		if got := countEntries(reflect.ValueOf(test.object)); got != test.want {
			t.Errorf("%s: got %d entries, want %d", name, got, test.want)
		}
	}
}

func testEntryLimit(t *testing.T, s *Server) {
	const namespace = "entry-limit"
	ctx := t.Context()
	admin := clientFor(t, s.AdminConfig())
	limited := limitedClient(t, s, namespace)

	deployment := func(name string, args int) *appsv1.Deployment {
		labels := map[string]string{"app": name}
		return &appsv1.Deployment{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec: appsv1.DeploymentSpec{
				Replicas: ptr.To[int32](0),
				Selector: &metav1.LabelSelector{MatchLabels: labels},
				Template: corev1.PodTemplateSpec{
					ObjectMeta: metav1.ObjectMeta{Labels: labels},
					Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "app", Image: "app", Args: make([]string, args)}}},
				},
			},
		}
	}
	const otherEntries = 3 // the selector, the label and the container
	deployments := limited.AppsV1().Deployments(namespace)

	_, err := deployments.Create(ctx, deployment("largest", maxEntries-otherEntries), metav1.CreateOptions{})
	testkit.Must(t, err)
	_, err = deployments.Create(ctx, deployment("larger", maxEntries-otherEntries+1), metav1.CreateOptions{})
	if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), fmt.Sprint(maxEntries+1, " entries")) {
		t.Errorf("one entry too many: got %v, want it forbidden", err)
	}

	_, err = admin.AppsV1().Deployments(namespace).Create(ctx, deployment("owners", 2*maxEntries), metav1.CreateOptions{})
	testkit.Must(t, err)
	label := []byte(`{"metadata": {"labels": {"one": "more"}}}`)
	if _, err := deployments.Patch(ctx, "owners", types.MergePatchType, label, metav1.PatchOptions{}); err != nil {
		t.Errorf("an edit of the owner's object: %v", err)
	}
	testkit.Must(t, deployments.Delete(ctx, "owners", metav1.DeleteOptions{}))

	// A Deployment would not stay at the limit, because its controller adds an annotation and conditions.
	full := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "full"}}
	for i := range maxEntries {
		metav1.SetMetaDataLabel(&full.ObjectMeta, fmt.Sprint(i), "")
	}
	configMaps := limited.CoreV1().ConfigMaps(namespace)
	_, err = configMaps.Create(ctx, full, metav1.CreateOptions{})
	testkit.Must(t, err)
	if _, err := configMaps.Patch(ctx, full.Name, types.MergePatchType, label, metav1.PatchOptions{}); !apierrors.IsForbidden(err) {
		t.Errorf("an edit that passes the limit: got %v, want it forbidden", err)
	}

	t.Run("a cloud's address list", func(t *testing.T) { testAddressListIsAccepted(t, limited, namespace) })
	t.Run("data paths", func(t *testing.T) { testDataPathLimit(t, admin, limited, namespace) })
}

func testAddressListIsAccepted(t *testing.T, limited kubernetes.Interface, namespace string) {
	meta := metav1.ObjectMeta{Name: "cloud"}
	service := &corev1.Service{ObjectMeta: meta, Spec: corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Port: 443}}}}
	configMap := &corev1.ConfigMap{ObjectMeta: meta, Data: map[string]string{}}
	var rule networkingv1.NetworkPolicyIngressRule
	for i := range 8000 {
		cidr := fmt.Sprintf("10.%d.%d.0/24", i/256, i%256)
		service.Spec.LoadBalancerSourceRanges = append(service.Spec.LoadBalancerSourceRanges, cidr)
		configMap.Data[fmt.Sprint("range-", i)] = cidr
		rule.From = append(rule.From, networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{CIDR: cidr}})
	}
	policy := &networkingv1.NetworkPolicy{ObjectMeta: meta, Spec: networkingv1.NetworkPolicySpec{Ingress: []networkingv1.NetworkPolicyIngressRule{rule}}}

	dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
	_, errService := limited.CoreV1().Services(namespace).Create(t.Context(), service, dryRun)
	_, errConfigMap := limited.CoreV1().ConfigMaps(namespace).Create(t.Context(), configMap, dryRun)
	_, errPolicy := limited.NetworkingV1().NetworkPolicies(namespace).Create(t.Context(), policy, dryRun)
	testkit.Must(t, errors.Join(errService, errConfigMap, errPolicy))
}

func testDataPathLimit(t *testing.T, admin, limited kubernetes.Interface, namespace string) {
	dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
	meta := metav1.ObjectMeta{Name: "paths", Labels: map[string]string{"app": "paths"}}
	claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "db"}}
	podSpec := func(mounts int) corev1.PodSpec {
		c := corev1.Container{Name: "app", Image: "app"}
		for i := range mounts {
			c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "data", MountPath: fmt.Sprint("/", i), SubPath: fmt.Sprintf("%0100d", i)})
		}
		return corev1.PodSpec{Containers: []corev1.Container{c}, Volumes: []corev1.Volume{{Name: "data", VolumeSource: claim}}}
	}

	for kind, create := range map[string]func(kubernetes.Interface, corev1.PodSpec) error{
		"Pod": func(client kubernetes.Interface, spec corev1.PodSpec) error {
			_, err := client.CoreV1().Pods(namespace).Create(t.Context(), &corev1.Pod{ObjectMeta: meta, Spec: spec}, dryRun)
			return err
		},
		"CronJob": func(client kubernetes.Interface, spec corev1.PodSpec) error {
			job := &batchv1.CronJob{ObjectMeta: meta, Spec: batchv1.CronJobSpec{Schedule: "@daily"}}
			spec.RestartPolicy = corev1.RestartPolicyNever
			job.Spec.JobTemplate.Spec.Template.Spec = spec
			_, err := client.BatchV1().CronJobs(namespace).Create(t.Context(), job, dryRun)
			return err
		},
		"StatefulSet with a claim template": func(client kubernetes.Interface, spec corev1.PodSpec) error {
			spec.Volumes = nil
			template := corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data"}}
			template.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
			template.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Mi")}
			set := &appsv1.StatefulSet{ObjectMeta: meta, Spec: appsv1.StatefulSetSpec{
				Selector:             &metav1.LabelSelector{MatchLabels: meta.Labels},
				Template:             corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: meta.Labels}, Spec: spec},
				VolumeClaimTemplates: []corev1.PersistentVolumeClaim{template},
			}}
			_, err := client.AppsV1().StatefulSets(namespace).Create(t.Context(), set, dryRun)
			return err
		},
	} {
		if err := create(limited, podSpec(500)); err != nil {
			t.Errorf("%s with 500 mounts: %v", kind, err)
		}
		if err := create(limited, podSpec(700)); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "limit on data paths") {
			t.Errorf("%s with 700 mounts: got %v, want it forbidden", kind, err)
		}
		if err := create(admin, podSpec(700)); err != nil {
			t.Errorf("the administrator's %s with 700 mounts: %v", kind, err)
		}
	}
}
