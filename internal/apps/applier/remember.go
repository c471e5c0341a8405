package applier

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/metadata"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// restoreManager is the field manager of restored CA bundles. It stands in for their injector.
const restoreManager = "holdfast-restore"

// addresses is what the API server allocated to a Service.
type addresses struct {
	ClusterIPs          []string         `json:"clusterIPs,omitempty"`
	NodePorts           map[string]int64 `json:"nodePorts,omitempty"` // by portKey
	HealthCheckNodePort int64            `json:"healthCheckNodePort,omitempty"`
}

func portKey(port map[string]any) string {
	protocol, _ := port["protocol"].(string)
	return fmt.Sprint(port["port"], "/", cmp.Or(protocol, string(corev1.ProtocolTCP)))
}

func addressesOf(service *unstructured.Unstructured) *addresses {
	spec := mapping(service.Object, "spec")
	a := &addresses{NodePorts: map[string]int64{}}
	if spec["clusterIP"] != corev1.ClusterIPNone {
		a.ClusterIPs, _, _ = unstructured.NestedStringSlice(spec, "clusterIPs")
	}
	a.HealthCheckNodePort, _ = spec["healthCheckNodePort"].(int64)
	for _, port := range mappings(spec["ports"]) {
		if nodePort, ok := port["nodePort"].(int64); ok {
			a.NodePorts[portKey(port)] = nodePort
		}
	}
	return a
}

// requestIPs adds the former cluster IPs to a Service's spec, unless the spec has its own.
func (a *addresses) requestIPs(spec map[string]any) {
	isSpecified := spec["clusterIP"] != nil || spec["clusterIPs"] != nil
	if len(a.ClusterIPs) == 0 || isSpecified {
		return
	}
	spec["clusterIP"] = a.ClusterIPs[0]
	_ = unstructured.SetNestedStringSlice(spec, a.ClusterIPs, "clusterIPs") // only a nested field can fail
}

// requestPorts adds each former node port to a Service's spec, unless the spec has its own.
func (a *addresses) requestPorts(spec map[string]any) {
	for _, port := range mappings(spec["ports"]) {
		if nodePort, ok := a.NodePorts[portKey(port)]; ok && port["nodePort"] == nil {
			port["nodePort"] = nodePort
		}
	}
	if a.HealthCheckNodePort != 0 && spec["healthCheckNodePort"] == nil {
		spec["healthCheckNodePort"] = a.HealthCheckNodePort
	}
}

// FormerAddresses returns copies of a new Service that request the addresses of its
// recently pruned predecessor, if it has one. The addresses were not reserved and
// may not suit the new Service, so the caller tries each copy and then the original.
func (a *Applier) FormerAddresses(service *unstructured.Unstructured) []*unstructured.Unstructured {
	key := keyOf(service.GroupVersionKind().GroupKind(), service)
	stone, _ := a.tombstones.get(key)
	if stone.Addresses == nil {
		return nil
	}

	ips := service.DeepCopy()
	stone.Addresses.requestIPs(mapping(ips.Object, "spec"))
	ports := service.DeepCopy()
	stone.Addresses.requestPorts(mapping(ports.Object, "spec"))
	both := ips.DeepCopy()
	stone.Addresses.requestPorts(mapping(both.Object, "spec"))
	return []*unstructured.Unstructured{both, ips, ports}
}

// restoreAddresses creates a returning Service with its former addresses, as far as
// possible. The API server retains them when obj is applied afterwards.
func (r *round) restoreAddresses(ctx context.Context, client metadata.ResourceInterface, obj *unstructured.Unstructured) error {
	for _, service := range r.FormerAddresses(obj) {
		if _, err := serverSideApply(ctx, client, service); !apierrors.IsInvalid(err) {
			return err
		}
	}
	return nil
}

// caBundleField contains the certificates, in base64, with which the API server verifies a webhook or an APIService.
const caBundleField = "caBundle"

func hasCertificate(bundle string) bool {
	pem, _ := base64.StdEncoding.DecodeString(bundle) // an invalid bundle has none
	return bytes.Contains(pem, []byte("-----BEGIN CERTIFICATE-----"))
}

// clientConfigs returns the mappings of a webhook configuration or an APIService that may have a CA bundle, by the
// bundle's path.
func clientConfigs(obj *unstructured.Unstructured) map[string]map[string]any {
	configs := map[string]map[string]any{}
	if obj.GroupVersionKind().GroupKind() == apiServiceKind {
		configs[fieldpath.MakePathOrDie("spec", caBundleField).String()] = mapping(obj.Object, "spec")
	}
	for _, webhook := range mappings(obj.Object["webhooks"]) {
		path := fieldpath.MakePathOrDie("webhooks", fieldpath.KeyElementByFields("name", webhook["name"]), "clientConfig", caBundleField)
		configs[path.String()] = mapping(webhook, "clientConfig")
	}
	return configs
}

// rememberAllocations records in a tombstone the addresses or the CA bundles of an object that is about to
// be deleted. An object of a kind that has neither loses its tombstone.
func (s session) rememberAllocations(ctx context.Context, key manifest.Key) error {
	kind := kindOf(key)
	if kind != serviceKind && !HasCABundles(key) {
		s.tombstones.forget(key)
		return nil
	}

	obj, err := s.getUnstructured(ctx, key)
	if err != nil {
		return err
	}
	stone := tombstone{Key: key, CABundles: map[string]string{}}
	if kind == serviceKind {
		stone.Addresses = addressesOf(obj)
	}
	for path, config := range clientConfigs(obj) {
		stone.CABundles[path], _ = config[caBundleField].(string)
	}

	s.tombstones.put(stone)
	s.wake.Notify() // for its expiry
	return nil
}

// restoreCABundles fills in the CA bundles of a returning object. Their injector may
// have been a Job, which does not run again.
func (r *round) restoreCABundles(ctx context.Context, gvr schema.GroupVersionResource, key manifest.Key) error {
	stone, _ := r.tombstones.get(key)
	if len(stone.CABundles) == 0 {
		return nil
	}
	client := r.dynamic.Resource(gvr)
	obj, err := client.Get(ctx, key.Name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	for path, config := range clientConfigs(obj) {
		bundle, _ := config[caBundleField].(string)
		if former := stone.CABundles[path]; former != "" && !hasCertificate(bundle) {
			config[caBundleField] = former
		}
	}
	_, err = client.Update(ctx, obj, metav1.UpdateOptions{FieldManager: restoreManager})
	return err
}

// isRemembered reports whether an existing object is retained only because its document may return.
func (r *round) isRemembered(key manifest.Key, obj *object) bool {
	if _, hasTombstone := r.tombstones.get(key); !hasTombstone {
		return false
	}
	isFromDocument := labelFor(obj) == LabelValue && !isHandedOver(obj)
	return isFromDocument && !storesData(kindOf(key))
}

// rememberJob records the digest of a Job whose document has gone missing. A finished Job may expire, and
// hasRun then prevents it from running again when the same document returns.
func (r *round) rememberJob(key manifest.Key, d manifest.Document) {
	if kindOf(key) == jobKind {
		r.tombstones.put(tombstone{Key: key, Job: digest(d)}) // forgotten if pruning deletes the Job
	}
}

// hasRun reports whether the Job of a document has been created and not been pruned.
func (r *round) hasRun(key manifest.Key, d manifest.Document) bool {
	stone, _ := r.tombstones.get(key)
	return bytes.Equal(r.accepted.docs[key].Written, d.Written) || stone.Job == digest(d)
}

func digest(d manifest.Document) string { return fmt.Sprintf("%x", d.Sum()) }
