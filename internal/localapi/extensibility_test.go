package localapi

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admission/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	certutil "k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"

	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/localapi/pki"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// widgetCRD defines kind Widget in a group. Its spec has the given properties.
func widgetCRD(group, properties string) string {
	return fmt.Sprintf(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets.%[1]s},
		spec: {group: %[1]s, scope: Namespaced, names: {plural: widgets, kind: Widget}, versions: [{name: v1, served: true, storage: true,
		schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {%[2]s}}}}}}]}}`, group, properties)
}

func widgets(s *Server, group, version, namespace string) dynamic.ResourceInterface {
	return dynamic.NewForConfigOrDie(s.AdminConfig()).Resource(schema.GroupVersionResource{Group: group, Version: version, Resource: "widgets"}).Namespace(namespace)
}

// applyEventually applies a document whose kind may not be served yet.
func applyEventually(t *testing.T, s *Server, namespace, document string) (obj *unstructured.Unstructured) {
	t.Helper()
	testkit.Eventually(t, "apply", func() (err error) {
		obj, err = tryApply(t, s.AdminConfig(), namespace, document)
		return err
	})
	return obj
}

// serveAsService runs a TLS server as the only endpoint of Service "backend", and
// returns the YAML fields that refer to it.
func serveAsService(t *testing.T, s *Server, namespace string, handler http.HandlerFunc) (clientConfig string) {
	t.Helper()
	leaf, err := s.pki.Issue(pki.Request{File: "backend-" + namespace, User: "backend", Names: []string{"backend." + namespace + ".svc"}})
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(s.CACert())
	server := httptest.NewUnstartedServer(handler)
	server.TLS = &tls.Config{Certificates: []tls.Certificate{*leaf.TLS()}, ClientCAs: roots, ClientAuth: tls.VerifyClientCertIfGiven}
	server.StartTLS()
	t.Cleanup(server.Close)
	// Validation rejects a loopback endpoint, so the slice goes into the cache.
	err = s.api.Load().informers.Discovery().V1().EndpointSlices().Informer().GetIndexer().Add(&discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: namespace, Name: "backend", Labels: map[string]string{discoveryv1.LabelServiceName: "backend"}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Endpoints:   []discoveryv1.Endpoint{{Addresses: []string{"127.0.0.1"}}},
		Ports:       []discoveryv1.EndpointPort{{Name: new(""), Port: new(int32(server.Listener.Addr().(*net.TCPAddr).Port))}},
	})
	if err != nil {
		t.Fatal(err)
	}
	apply(t, s, namespace, `{apiVersion: v1, kind: Service, metadata: {name: backend}, spec: {ports: [{port: 443}]}}`)
	return fmt.Sprintf("service: {namespace: %s, name: backend}, caBundle: %s", namespace, base64.StdEncoding.EncodeToString(s.CACert()))
}

// jsonHandler decodes a request body, passes it to respond and encodes it again.
func jsonHandler[T any](respond func(*T, *http.Request)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var review T
		if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		respond(&review, r)
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(review) // the caller reports a broken response
	}
}

func testCustomResources(t *testing.T, s *Server) {
	const ns, group = "custom", "custom.example.com"
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, ns)
	apply(t, s, "", widgetCRD(group, "size: {type: integer}"))
	widget := func(name, fields string) string {
		return fmt.Sprintf(`{apiVersion: %s/v1, kind: Widget, metadata: {name: %s}, spec: {%s}}`, group, name, fields)
	}
	owner := applyEventually(t, s, ns, widget("owner", "size: 1"))
	if _, err := tryApply(t, s.AdminConfig(), ns, widget("bad", "size: large")); err == nil {
		t.Error("a Widget that violates its schema was accepted")
	}
	published := func(path, property string, want bool) {
		t.Helper()
		testkit.Until(t, fmt.Sprintf("%s in %s: %t", property, path, want), func() bool {
			data, _ := client.RESTClient().Get().AbsPath(path).SetHeader("Accept", "application/json").DoRaw(t.Context())
			return bytes.Contains(data, []byte(property)) == want
		})
	}
	published("/apis", group, true)
	published("/openapi/v2", "com.example.custom.v1.Widget", true)
	published("/openapi/v3/apis/"+group+"/v1", `"size"`, true)

	// A changed definition is published, and ends watches that have the old schema.
	watch, err := widgets(s, group, "v1", ns).Watch(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Stop()
	apply(t, s, "", widgetCRD(group, "size: {type: integer}, flavor: {type: string}"))
	published("/openapi/v3/apis/"+group+"/v1", `"flavor"`, true)
	testkit.Until(t, "the end of the watch", func() bool {
		select {
		case _, open := <-watch.ResultChan():
			return !open
		default:
			return false
		}
	})

	// A custom object is an owner and a dependent like any other.
	apply(t, s, ns, fmt.Sprintf(`{apiVersion: %[1]s/v1, kind: Widget, metadata: {name: dependent,
		ownerReferences: [{apiVersion: %[1]s/v1, kind: Widget, name: owner, uid: %[2]s}]}}`, group, owner.GetUID()))
	if err := widgets(s, group, "v1", ns).Delete(t.Context(), "owner", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	gone := func(name string) {
		t.Helper()
		waitForDeletion(t, name, func() error {
			_, err := widgets(s, group, "v1", ns).Get(t.Context(), name, metav1.GetOptions{})
			return err
		})
	}
	gone("dependent")

	apply(t, s, ns, widget("left", ""))
	if err := client.CoreV1().Namespaces().Delete(t.Context(), ns, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	gone("left")

	if err := client.RESTClient().Delete().AbsPath("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets." + group).Do(t.Context()).Error(); err != nil {
		t.Fatal(err)
	}
	published("/apis", group, false)
	published("/openapi/v3", group, false)
}

func testConversionWebhook(t *testing.T, s *Server) {
	const ns, group = "conversion", "conversion.example.com"
	newNamespace(t, clientFor(t, s.AdminConfig()), ns)
	backend := serveAsService(t, s, ns, jsonHandler(func(review *apiextensionsv1.ConversionReview, _ *http.Request) {
		review.Response = &apiextensionsv1.ConversionResponse{UID: review.Request.UID, Result: metav1.Status{Status: metav1.StatusSuccess}}
		for _, raw := range review.Request.Objects {
			var obj unstructured.Unstructured
			if obj.UnmarshalJSON(raw.Raw) == nil {
				obj.SetAPIVersion(review.Request.DesiredAPIVersion)
				obj.Object["converted"] = true
				review.Response.ConvertedObjects = append(review.Response.ConvertedObjects, runtime.RawExtension{Object: &obj})
			}
		}
	}))
	apply(t, s, "", fmt.Sprintf(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets.%[1]s},
		spec: {group: %[1]s, scope: Namespaced, names: {plural: widgets, kind: Widget},
		conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {%[2]s}}},
		versions: [{name: v2, served: true, storage: true, %[3]s}, {name: v1, served: true, storage: false, %[3]s}]}}`,
		group, backend, "schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}"))
	applyEventually(t, s, ns, `{apiVersion: `+group+`/v2, kind: Widget, metadata: {name: w}}`)
	testkit.Eventually(t, "conversion", func() error {
		got, err := widgets(s, group, "v1", ns).Get(t.Context(), "w", metav1.GetOptions{})
		if err == nil && got.Object["converted"] != true {
			t.Fatalf("got %v, want it converted", got.Object)
		}
		return err
	})
}

// tryConfigMap returns what the API would store for a ConfigMap.
func tryConfigMap(t *testing.T, s *Server, namespace, name string) (*corev1.ConfigMap, error) {
	t.Helper()
	return clientFor(t, s.AdminConfig()).CoreV1().ConfigMaps(namespace).Create(t.Context(),
		&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
}

// checkAdmission waits until ConfigMaps get the key "admitted" and the one named
// "bad" is rejected.
func checkAdmission(t *testing.T, s *Server, namespace string) {
	t.Helper()
	testkit.Eventually(t, "mutation", func() error {
		got, err := tryConfigMap(t, s, namespace, "good")
		if err == nil && got.Data["admitted"] != "yes" {
			return fmt.Errorf("got data %v", got.Data)
		}
		return err
	})
	testkit.Until(t, "rejection", func() bool {
		_, err := tryConfigMap(t, s, namespace, "bad")
		return err != nil && strings.Contains(err.Error(), "bad name")
	})
}

const configMapRule = `{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}`

func testAdmissionWebhooks(t *testing.T, s *Server) {
	const ns = "webhooks"
	newNamespace(t, clientFor(t, s.AdminConfig()), ns)
	backend := serveAsService(t, s, ns, jsonHandler(func(review *admissionv1.AdmissionReview, _ *http.Request) {
		review.Response = &admissionv1.AdmissionResponse{UID: review.Request.UID, Allowed: true}
		switch {
		case !bytes.Contains(review.Request.Object.Raw, []byte("admitted")): // the mutating call
			review.Response.PatchType = new(admissionv1.PatchTypeJSONPatch)
			review.Response.Patch = []byte(`[{"op": "add", "path": "/data", "value": {"admitted": "yes"}}]`)
		case review.Request.Name == "bad":
			review.Response.Allowed, review.Response.Result = false, &metav1.Status{Message: "bad name"}
		}
	}))
	for _, kind := range []string{"MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"} {
		apply(t, s, "", fmt.Sprintf(`{apiVersion: admissionregistration.k8s.io/v1, kind: %s, metadata: {name: test}, webhooks: [{name: test.example.com,
			admissionReviewVersions: [v1], sideEffects: None, clientConfig: {%s}, rules: [%s],
			namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: %s}}}]}`, kind, backend, configMapRule, ns))
	}
	checkAdmission(t, s, ns)
}

func testAdmissionPolicies(t *testing.T, s *Server) {
	const ns = "policies"
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, ns)
	const (
		header      = `{apiVersion: admissionregistration.k8s.io/v1, metadata: {name: test}, `
		constraints = `matchConstraints: {resourceRules: [` + configMapRule + `], namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ` + ns + `}}}`
	)
	for _, document := range []string{
		`kind: ValidatingAdmissionPolicy, spec: {` + constraints + `, validations: [{expression: "object.metadata.name != 'bad'", message: bad name}]}}`,
		`kind: ValidatingAdmissionPolicyBinding, spec: {policyName: test, validationActions: [Deny]}}`,
		`kind: MutatingAdmissionPolicy, spec: {` + constraints + `, reinvocationPolicy: Never,
			mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{data: {'admitted': 'yes'}}"}}]}}`,
		`kind: MutatingAdmissionPolicyBinding, spec: {policyName: test}}`,
	} {
		apply(t, s, "", header+document)
	}
	checkAdmission(t, s, ns)
	testkit.Until(t, "type checking", func() bool {
		policy, err := client.AdmissionregistrationV1().ValidatingAdmissionPolicies().Get(t.Context(), "test", metav1.GetOptions{})
		return err == nil && policy.Status.TypeChecking != nil
	})
}

// Both forms of discovery list the groups of all three servers.
func testDiscovery(t *testing.T, s *Server) {
	for _, legacy := range []bool{false, true} {
		client := clientFor(t, s.AdminConfig()).DiscoveryClient
		client.UseLegacyDiscovery = legacy
		groups, err := client.ServerGroups()
		if err != nil {
			t.Fatal(err)
		}
		var preferred []string
		for _, g := range groups.Groups {
			preferred = append(preferred, g.PreferredVersion.GroupVersion)
		}
		for _, want := range []string{
			"v1", "apps/v1", "batch/v1", "autoscaling/v2", "networking.k8s.io/v1",
			"admissionregistration.k8s.io/v1", "apiextensions.k8s.io/v1", "apiregistration.k8s.io/v1",
		} {
			if !slices.Contains(preferred, want) {
				t.Errorf("legacy %t: got %v, want %s in it", legacy, preferred, want)
			}
		}
	}
	for _, path := range []string{"/.well-known/openid-configuration", "/openid/v1/jwks"} {
		if _, err := clientFor(t, s.AdminConfig()).RESTClient().Get().AbsPath(path).SetHeader("Accept", "*/*").DoRaw(t.Context()); err != nil {
			t.Errorf("%s: %v", path, err)
		}
	}
}

type warningList []string

func (w *warningList) HandleWarningHeader(_ int, _, message string) { *w = append(*w, message) }

func testWarnings(t *testing.T, s *Server) {
	const ns = "warnings"
	newNamespace(t, clientFor(t, s.AdminConfig()), ns)
	ingress := func(class string) string {
		return `{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, spec: {` + class + `defaultBackend: {service: {name: web, port: {number: 80}}}}}`
	}
	template := func(volume, mount string) string {
		return `{apiVersion: v1, kind: PodTemplate, metadata: {name: web}, template: {spec: {volumes: [{name: v, ` + volume + `}],
  containers: [{name: c, image: web, volumeMounts: [{name: v, mountPath: /v` + mount + `}]}]}}}`
	}
	for _, step := range []struct{ namespace, document, want string }{
		{ns, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}}}`, `NetworkPolicy "deny" is not enforced`},
		{"", `{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: {name: batch}, spec: {priorityLevelConfiguration: {name: low}}}`, `FlowSchema "batch" affects only aggregated API servers`},
		{"", `{apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, metadata: {name: low}, spec: {type: Limited, limited: {limitResponse: {type: Reject}}}}`, `PriorityLevelConfiguration "low" affects only`},
		{ns, `{apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, metadata: {name: fast}, storageClassName: fast}`, "does not affect scheduling"},
		{ns, template("emptyDir: {mode: 448}", ""), ""},
		{ns, template("emptyDir: {}", ", bindMountOptions: [noexec]"), "template.spec.containers[0].volumeMounts[0].bindMountOptions: the API drops this field"},
		{ns, ingress(""), "no IngressClass exists"},
		{"", `{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: traefik}, spec: {controller: traefik.io/ingress-controller}}`, ""},
		{ns, ingress(""), ""},
		{ns, ingress("ingressClassName: nginx, "), `IngressClass "nginx" does not exist`},
		{ns, ingress("ingressClassName: traefik, "), ""},
	} {
		var warnings warningList
		config := s.AdminConfig()
		config.WarningHandler = &warnings
		if _, err := tryApply(t, config, step.namespace, step.document); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(warnings, "\n"); !strings.Contains(got, step.want) || (step.want == "" && got != "") {
			t.Errorf("%s: got warnings %q, want %q", step.document, got, step.want)
		}
	}
}

func testSecretToken(t *testing.T, s *Server) {
	const ns = "secret-token"
	client := clientFor(t, s.AdminConfig())
	newNamespace(t, client, ns)
	apply(t, s, ns, `{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token,
		metadata: {name: token, annotations: {kubernetes.io/service-account.name: default}}}`)
	testkit.Eventually(t, "authentication with the Secret's token", func() error {
		secret, err := client.CoreV1().Secrets(ns).Get(t.Context(), "token", metav1.GetOptions{})
		if err != nil {
			return err
		}
		name, err := whoAmI(t.Context(), clientFor(t, tokenConfig(s, string(secret.Data[corev1.ServiceAccountTokenKey]))))
		if want := "system:serviceaccount:" + ns + ":default"; err == nil && name != want {
			t.Fatalf("got user %q, want %q", name, want)
		}
		return err
	})
}

func testCertificateSigning(t *testing.T, s *Server) {
	requests := clientFor(t, s.AdminConfig()).CertificatesV1().CertificateSigningRequests()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	config := &rest.Config{Host: "https://" + s.Address(), TLSClientConfig: rest.TLSClientConfig{CAData: s.CACert()}}
	if config.KeyData, err = keyutil.MarshalPrivateKeyToPEM(key); err != nil {
		t.Fatal(err)
	}
	request, err := certutil.MakeCSR(key, &pkix.Name{CommonName: "alice"}, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	csr, err := requests.Create(t.Context(), &certificatesv1.CertificateSigningRequest{
		ObjectMeta: metav1.ObjectMeta{Name: "alice"},
		Spec: certificatesv1.CertificateSigningRequestSpec{
			Request: request, SignerName: certificatesv1.KubeAPIServerClientSignerName, Usages: []certificatesv1.KeyUsage{certificatesv1.UsageClientAuth},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	csr.Status.Conditions = []certificatesv1.CertificateSigningRequestCondition{{Type: certificatesv1.CertificateApproved, Status: corev1.ConditionTrue}}
	if _, err := requests.UpdateApproval(t.Context(), "alice", csr, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "the certificate", func() bool {
		csr, err = requests.Get(t.Context(), "alice", metav1.GetOptions{})
		return err == nil && len(csr.Status.Certificate) > 0
	})
	config.CertData = csr.Status.Certificate
	if name, err := whoAmI(t.Context(), clientFor(t, config)); err != nil || name != "alice" {
		t.Errorf("got user %q, %v; want alice", name, err)
	}
}

// An APIService forwards requests with the caller's identity. The test has a
// server of its own, because an unavailable APIService blocks namespace deletion.
func TestAggregation(t *testing.T) {
	s := start(t, nil)
	client := clientFor(t, s.AdminConfig())
	backend := serveAsService(t, s, "default", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if strings.HasSuffix(r.URL.Path, "/callers") {
			fmt.Fprintf(w, "%s via %s", r.Header.Get("X-Remote-User"), r.TLS.PeerCertificates[0].Subject.CommonName)
			return
		}
		fmt.Fprint(w, `{"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "remote.example.com/v1", "resources": []}`)
	})
	apply(t, s, "", `{apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.remote.example.com},
		spec: {group: remote.example.com, version: v1, groupPriorityMinimum: 100, versionPriority: 100, `+backend+`}}`)
	testkit.Eventually(t, "a proxied request", func() error {
		got, err := client.RESTClient().Get().AbsPath("/apis/remote.example.com/v1/callers").DoRaw(t.Context())
		if want := "kubernetes-admin via front-proxy-client"; err == nil && string(got) != want {
			t.Fatalf("got %q, want %q", got, want)
		}
		return err
	})
	testkit.Until(t, "the published trust", func() bool {
		c, err := client.CoreV1().ConfigMaps("kube-system").Get(t.Context(), "extension-apiserver-authentication", metav1.GetOptions{})
		return err == nil && c.Data["requestheader-allowed-names"] == `["front-proxy-client"]`
	})
	if _, err := client.RbacV1().Roles("kube-system").Get(t.Context(), authenticationReaderRole, metav1.GetOptions{}); err != nil {
		t.Error(err)
	}
}

// A restored store has its custom objects, and starts the controllers for what it
// holds. A webhook without a pod does not block the start, but still rejects writes.
func TestRestoreWorkloads(t *testing.T) {
	const group = "restore.example.com"
	first, err := New(testConfig(t.TempDir(), testLog))
	if err != nil {
		t.Fatal(err)
	}
	stop := runServer(t, first)
	createNode(t, first)
	newNamespace(t, clientFor(t, first.AdminConfig()), "app")
	apply(t, first, "", widgetCRD(group, ""))
	widget := applyEventually(t, first, "app", `{apiVersion: `+group+`/v1, kind: Widget, metadata: {name: w}}`)
	apply(t, first, "app", fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: web,
		ownerReferences: [{apiVersion: %s/v1, kind: Widget, name: w, uid: %s}]}, spec: {%s}}`, group, widget.GetUID(), podTemplate("web", "demo")))
	pod := waitForPods(t, clientFor(t, first.AdminConfig()), "app", "app=web", 1)[0]
	apply(t, first, "", `{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: down},
		webhooks: [{name: down.example.com, admissionReviewVersions: [v1], sideEffects: None, clientConfig: {service: {namespace: app, name: absent}},
		rules: [{apiGroups: ["*"], apiVersions: ["*"], operations: ["*"], resources: [priorityclasses, configmaps]}]}]}`)
	var snapshot bytes.Buffer
	if err := first.Snapshot(&snapshot); err != nil {
		t.Fatal(err)
	}
	stop()

	dir := t.TempDir()
	file := filepath.Join(dir, "snapshot")
	if err := os.WriteFile(file, snapshot.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := etcdstore.Restore(t.Context(), filepath.Join(dir, "etcd"), file, time.Now(), testLog); err != nil {
		t.Fatal(err)
	}
	s := start(t, func(c *Config) { *c = testConfig(dir, testLog) })
	client := clientFor(t, s.AdminConfig())
	if _, err := tryConfigMap(t, s, "app", "c"); !apierrors.IsInternalError(err) || !strings.Contains(err.Error(), "down.example.com") {
		t.Errorf("the first write: got %v, want the webhook's failure", err)
	}
	if got := waitForPods(t, client, "app", "app=web", 1)[0]; got.UID != pod.UID {
		t.Errorf("got pod %s, want %s", got.UID, pod.UID)
	}
	if err := client.CoreV1().Pods("app").Delete(t.Context(), pod.Name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	waitForPods(t, client, "app", "app=web", 1)
	if err := widgets(s, group, "v1", "app").Delete(t.Context(), "w", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	waitForPods(t, client, "app", "app=web", 0)
}

// An empty server is ready for its kubelet at once, and watches no workloads.
func TestEmptyServer(t *testing.T) {
	s := start(t, nil)
	if _, err := clientFor(t, s.KubeletConfig()).CoreV1().PersistentVolumes().List(t.Context(), metav1.ListOptions{}); err != nil {
		t.Errorf("the kubelet's first request: %v", err)
	}
	testKubernetesService(t, s)
	for _, resource := range []string{"services", "endpoints", "endpointslices.discovery.k8s.io", "servicecidrs.networking.k8s.io", "pods"} {
		if used, err := s.api.Load().InUse(t.Context(), schema.ParseGroupResource(resource)); used || err != nil {
			t.Errorf("InUse(%s) = %t, %v; want false", resource, used, err)
		}
	}
	done, cancel := context.WithCancel(t.Context())
	cancel()
	for informer := range s.api.Load().informers.WaitForCacheSync(done.Done()) {
		for _, group := range []string{"apps", "batch", "autoscaling", "policy", "admissionregistration"} {
			if strings.Contains(informer.Elem().PkgPath(), "/"+group+"/") {
				t.Errorf("an informer of %v runs", informer)
			}
		}
	}
}
