package localapi

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/portchoice"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func testPortChoices(t *testing.T, s *Server) {
	const namespace = "port-choices"
	limited := limitedClient(t, s, namespace).CoreV1().Services(namespace)
	admin := clientFor(t, s.AdminConfig()).CoreV1().Services(namespace)

	const (
		manifest = `{"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": {"type": "NodePort", "ports": [{"name": "a", "port": 80}]}}`
		forged   = `{"metadata": {"managedFields": [{"manager": "test", "operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1",
			"fieldsV1": {"f:metadata": {"f:annotations": {"f:` + portchoice.Annotation + `": {}}}}}]}}`
		vouch  = `{"metadata": {"annotations": {"` + portchoice.Annotation + `": "none"}}}`
		second = "81/TCP,81/TCP/nodePort"
	)
	for _, step := range []struct {
		name        string
		as          corev1client.ServiceInterface
		kind        types.PatchType
		patch       string
		subresource []string
		want        string
	}{
		{"the owner creates", admin, types.ApplyPatchType, manifest, nil, ""},
		{"a user adds a label", limited, types.MergePatchType, `{"metadata": {"labels": {"a": "b"}}}`, nil, ""},
		{"a user omits the node port", limited, types.MergePatchType, `{"spec": {"ports": [{"name": "a", "port": 80}]}}`, nil, ""},
		{"a user adds a port", limited, types.StrategicMergePatchType, `{"spec": {"ports": [{"name": "b", "port": 81}]}}`, nil, second},
		{
			"a user hides the port in a write of the status", limited, types.MergePatchType,
			`{"metadata": {"annotations": null}, "spec": {"ports": [{"name": "a", "port": 80}]}}`,
			[]string{"status"},
			second,
		},
		{"a user attributes the record to the owner", limited, types.MergePatchType, forged, nil, second},
		{"the owner applies the manifest again", admin, types.ApplyPatchType, manifest, nil, second},
		{"the owner's file has the value that vouches", admin, types.MergePatchType, vouch, nil, second},
	} {
		service, err := step.as.Patch(t.Context(), "web", step.kind, []byte(step.patch), metav1.PatchOptions{FieldManager: "test"}, step.subresource...)
		testkit.Must(t, err)
		if got := service.Annotations[portchoice.Annotation]; got != step.want {
			t.Errorf("%s: got %q, want %q", step.name, got, step.want)
		}
	}

	vouched, err := admin.Patch(t.Context(), "web", types.MergePatchType, []byte(vouch), metav1.PatchOptions{FieldManager: "kubectl-annotate"})
	testkit.Must(t, err)
	if got := vouched.Annotations[portchoice.Annotation]; got != portchoice.None {
		t.Errorf("the owner vouches: got %q, want %q", got, portchoice.None)
	}

	own := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "own"}, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}}}
	own, err = limited.Create(t.Context(), own, metav1.CreateOptions{})
	testkit.Must(t, err)
	if got := own.Annotations[portchoice.Annotation]; got != portchoice.All {
		t.Errorf("a user creates: got %q, want %q", got, portchoice.All)
	}
}
