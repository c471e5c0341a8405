package conformance

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"

	admissionv1 "k8s.io/api/admission/v1"
	registrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// copiedClass is part of the name of every class that the external storage tests create.
const copiedClass = "-e2e-sc"

// A classMapper is an admission webhook. Each external storage test copies its class under a random
// name, but a node serves only the classes in its configuration. The webhook gives the test's claims
// a configured class with the same settings as the copy, and rejects them if there can be none.
type classMapper struct {
	client kubernetes.Interface

	mu     sync.Mutex
	spares map[string]string // by the settings that they were given; guarded by mu
}

// AdaptClasses makes a node's classes behave as the external storage tests expect of a driver's.
func AdaptClasses(ctx context.Context, node Access) (stop func(), _ error) {
	config, err := clientcmd.BuildConfigFromFlags("", node.Kubeconfig)
	if err != nil {
		return nil, err
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	if err := useDisksOnce(ctx, client); err != nil {
		return nil, fmt.Errorf("create the admission policy for disks: %w", err)
	}
	server := httptest.NewTLSServer(&classMapper{client: client, spares: map[string]string{}})
	_, err = client.AdmissionregistrationV1().MutatingWebhookConfigurations().Create(ctx, &registrationv1.MutatingWebhookConfiguration{
		ObjectMeta: metav1.ObjectMeta{Name: "class-mapper"},
		Webhooks: []registrationv1.MutatingWebhook{{
			Name: "class-mapper.holdfast.dev",
			ClientConfig: registrationv1.WebhookClientConfig{
				URL:      &server.URL,
				CABundle: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}),
			},
			Rules:                   []registrationv1.RuleWithOperations{creationOf("persistentvolumeclaims")},
			SideEffects:             new(registrationv1.SideEffectClassNoneOnDryRun),
			AdmissionReviewVersions: []string{"v1"},
			TimeoutSeconds:          new(int32(30)),
		}},
	}, metav1.CreateOptions{})
	if err != nil {
		server.Close()
		return nil, fmt.Errorf("register the webhook for storage classes: %w", err)
	}
	return server.Close, nil
}

// useDisksOnce keeps wiped disks from being offered again. The tests poll for the end of a
// PersistentVolume by its name, which a disk gets back within moments.
func useDisksOnce(ctx context.Context, client kubernetes.Interface) error {
	api, meta := client.AdmissionregistrationV1(), metav1.ObjectMeta{Name: "single-use-disks"}
	_, errPolicy := api.ValidatingAdmissionPolicies().Create(ctx, &registrationv1.ValidatingAdmissionPolicy{
		ObjectMeta: meta,
		Spec: registrationv1.ValidatingAdmissionPolicySpec{
			MatchConstraints: &registrationv1.MatchResources{
				ResourceRules: []registrationv1.NamedRuleWithOperations{{RuleWithOperations: creationOf("persistentvolumes")}},
			},
			Validations: []registrationv1.Validation{{
				Expression: "!has(object.metadata.annotations) || !('holdfast.dev/last-wipe' in object.metadata.annotations)",
			}},
		},
	}, metav1.CreateOptions{})
	_, errBinding := api.ValidatingAdmissionPolicyBindings().Create(ctx, &registrationv1.ValidatingAdmissionPolicyBinding{
		ObjectMeta: meta,
		Spec: registrationv1.ValidatingAdmissionPolicyBindingSpec{
			PolicyName:        meta.Name,
			ValidationActions: []registrationv1.ValidationAction{registrationv1.Deny},
		},
	}, metav1.CreateOptions{})
	return errors.Join(errPolicy, errBinding)
}

func creationOf(resource string) registrationv1.RuleWithOperations {
	return registrationv1.RuleWithOperations{
		Operations: []registrationv1.OperationType{registrationv1.Create},
		Rule:       registrationv1.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{resource}},
	}
}

func (m *classMapper) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var review admissionv1.AdmissionReview
	var claim corev1.PersistentVolumeClaim
	if json.NewDecoder(r.Body).Decode(&review) != nil || review.Request == nil || json.Unmarshal(review.Request.Object.Raw, &claim) != nil {
		http.Error(w, "want the admission review of a claim", http.StatusBadRequest)
		return
	}
	response := &admissionv1.AdmissionResponse{UID: review.Request.UID, Allowed: true}
	if strings.Contains(ptr.Deref(claim.Spec.StorageClassName, ""), copiedClass) {
		if class, err := m.classFor(r.Context(), &claim); err != nil {
			response.Allowed, response.Result = false, &metav1.Status{Message: err.Error()}
		} else {
			response.PatchType = new(admissionv1.PatchTypeJSONPatch)
			response.Patch = fmt.Appendf(nil, `[{"op": "replace", "path": "/spec/storageClassName", "value": %q}]`, class)
		}
	}
	review.Request, review.Response = nil, response
	_ = json.NewEncoder(w).Encode(review) // the API server reports a lost response
}

func (m *classMapper) classFor(ctx context.Context, claim *corev1.PersistentVolumeClaim) (string, error) {
	copied, err := m.client.StorageV1().StorageClasses().Get(ctx, *claim.Spec.StorageClassName, metav1.GetOptions{})
	if err != nil {
		return "", err
	}
	switch {
	case ptr.Deref(copied.VolumeBindingMode, "") != storagev1.VolumeBindingWaitForFirstConsumer:
		return "", errors.New("the node's classes bind a claim for its first pod, not immediately")
	case copied.Provisioner == dirpool.Provisioner:
		return m.spareFor(ctx, copied)
	case len(copied.MountOptions) > 0 || len(copied.AllowedTopologies) > 0:
		return "", errors.New("disks are offered with the settings of their configured class")
	case ptr.Deref(claim.Spec.VolumeMode, "") == corev1.PersistentVolumeBlock:
		return blockClass, nil
	case slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteOncePod):
		return oncePodClass, nil
	default:
		return diskClass, nil
	}
}

// spareFor returns an alias of the directory class that has the settings of a copy.
func (m *classMapper) spareFor(ctx context.Context, copied *storagev1.StorageClass) (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	settings := fmt.Sprint(copied.MountOptions, copied.AllowedTopologies, ptr.Deref(copied.AllowVolumeExpansion, false))
	if name, ok := m.spares[settings]; ok {
		return name, nil
	}
	classes := m.client.StorageV1().StorageClasses()
	spare, err := classes.Get(ctx, spareClass(len(m.spares)), metav1.GetOptions{})
	if err != nil {
		return "", err
	}
	spare.MountOptions, spare.AllowedTopologies, spare.AllowVolumeExpansion = copied.MountOptions, copied.AllowedTopologies, copied.AllowVolumeExpansion
	if _, err := classes.Update(ctx, spare, metav1.UpdateOptions{}); err != nil {
		return "", err
	}
	m.spares[settings] = spare.Name
	return spare.Name, nil
}
