package api

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/metrics/pkg/apis/metrics"
	"k8s.io/metrics/pkg/apis/metrics/install"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/respond"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/harness/benchkit"
)

const (
	v1      = "/apis/metrics.k8s.io/v1"
	asTable = "application/json;as=Table;g=meta.k8s.io;v=v1"
)

type rig struct {
	Config
	*Handler
}

func newRig(ephemeral bool) rig {
	return newRigWith(store.Config{Resolution: time.Hour, DiskResolution: time.Hour}, ephemeral)
}

func newRigWith(storeConfig store.Config, ephemeral bool) rig {
	samples := store.New(storeConfig)
	cfg := Config{
		Pods: new(inventory.Pods), Store: samples, EphemeralStorage: ephemeral, Registerer: prometheus.NewRegistry(),
		Nodes: inventory.NewNodes(func(n *corev1.Node) { samples.Add(&store.Target{Name: n.Name}) }, samples.Remove),
	}
	return rig{cfg, New(cfg)}
}

func (r rig) addPod(namespace, name, node string, labels map[string]string, volumes ...inventory.PartialVolume) {
	var p inventory.PartialPod
	p.Spec.Volumes = volumes
	p.Metadata.Namespace, p.Metadata.Name, p.Metadata.Labels, p.Spec.NodeName = namespace, name, labels, node
	r.Pods.Put(&p)
}

func (r rig) addNode(name string, labels map[string]string, u store.Usage, pods []store.Pod, disk *store.Disk) {
	r.Nodes.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}})
	r.Store.Put(store.Record{
		Status: v1alpha1.ScrapeStatus{Name: name, State: v1alpha1.OK}, Disk: disk,
		Snapshot: &store.Snapshot{Received: time.Now(), Node: store.Series{Usage: u}, Pods: pods},
	})
}

func newRequest(t testing.TB, method, url, accept string) *http.Request {
	t.Helper()
	r := httptest.NewRequest(method, url, nil)
	r.Header.Set("Accept", accept)
	info, err := (&request.RequestInfoFactory{APIPrefixes: sets.NewString("apis")}).NewRequestInfo(r)
	if err != nil {
		t.Fatal(err)
	}
	return r.WithContext(request.WithRequestInfo(r.Context(), info))
}

func (r rig) do(req *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	r.ServeHTTP(w, req)
	return w
}

func (r rig) get(t testing.TB, url, accept string) []byte {
	t.Helper()
	w := r.do(newRequest(t, http.MethodGet, url, accept))
	if w.Code != http.StatusOK {
		t.Fatalf("%s as %s: %d %s", url, accept, w.Code, w.Body)
	}
	return w.Body.Bytes()
}

func decode[T any](t *testing.T, data []byte) (value T) {
	t.Helper()
	if err := json.Unmarshal(data, &value); err != nil {
		t.Fatalf("%v in %s", err, data)
	}
	return value
}

// fill adds nodes with 30 pods of 2 containers and random usage. It returns the objects that
// upstream would serve for them.
func (r rig) fill(count int) (*metrics.NodeMetricsList, *metrics.PodMetricsList) {
	random, now := rand.New(rand.NewPCG(1, 2)), metav1.Now()
	sampled := metav1.NewTime(now.Add(-1500 * time.Millisecond))
	sample := func(window time.Duration) (store.Usage, corev1.ResourceList) {
		u := store.Usage{CPU: random.Int64N(2e9), Memory: random.Int64N(1<<18) << 12, Swap: random.Int64N(3) - 1, UnixMilli: sampled.UnixMilli(), Window: window}
		list := corev1.ResourceList{"cpu": *apiresource.NewScaledQuantity(u.CPU, apiresource.Nano), "memory": *apiresource.NewQuantity(u.Memory, apiresource.BinarySI)}
		if u.Swap != store.Unknown {
			list["swap"] = *apiresource.NewQuantity(u.Swap, apiresource.BinarySI)
		}
		return u, list
	}
	nodes, pods := &metrics.NodeMetricsList{}, &metrics.PodMetricsList{}
	onNode := make([][]store.Pod, count)
	for i := range 30 * count {
		meta := metav1.ObjectMeta{Namespace: fmt.Sprintf("team-%04d", i/50), Name: fmt.Sprintf("web-5d8f7c9b6d-%06d", i), CreationTimestamp: now}
		if i%50 >= 10 {
			meta.Labels = map[string]string{"app.kubernetes.io/name": "web", "pod-template-hash": strconv.Itoa(i / 10), "empty": ""}
		}
		want := metrics.PodMetrics{ObjectMeta: meta, Timestamp: sampled, Window: metav1.Duration{Duration: time.Duration(10000+random.IntN(60000)) * time.Millisecond}}
		pod := store.Pod{Namespace: meta.Namespace, Name: meta.Name}
		for _, name := range []string{"app", "sidecar"} {
			u, list := sample(want.Window.Duration)
			pod.Containers = append(pod.Containers, store.Container{Name: name, Series: store.Series{Usage: u}})
			want.Containers = append(want.Containers, metrics.ContainerMetrics{Name: name, Usage: list})
		}
		r.addPod(meta.Namespace, meta.Name, fmt.Sprintf("node-%04d", i%count), meta.Labels)
		onNode[i%count], pods.Items = append(onNode[i%count], pod), append(pods.Items, want)
	}
	for i := range count {
		meta := metav1.ObjectMeta{Name: fmt.Sprintf("node-%04d", i), CreationTimestamp: now, Labels: map[string]string{strings.Repeat("long.", 40) + "io/key": "true"}}
		u, list := sample(time.Minute)
		r.addNode(meta.Name, meta.Labels, u, onNode[i], nil)
		nodes.Items = append(nodes.Items, metrics.NodeMetrics{ObjectMeta: meta, Timestamp: sampled, Window: metav1.Duration{Duration: u.Window}, Usage: list})
	}
	nodes.ResourceVersion = strconv.FormatUint(r.Store.Version(), 10)
	pods.ResourceVersion = nodes.ResourceVersion
	return nodes, pods
}

// TestSameBytesAsUpstream compares responses with the output of apimachinery's serializers for the
// same data.
func TestSameBytesAsUpstream(t *testing.T) {
	scheme := runtime.NewScheme()
	install.Install(scheme)
	if err := metav1.AddMetaToScheme(scheme); err != nil {
		t.Fatal(err)
	}
	codecs := serializer.NewCodecFactory(scheme)
	synctest.Test(t, func(t *testing.T) { // the request time is frozen
		r := newRig(false)
		nodes, pods := r.fill(2)
		check := func(url, params string, gv schema.GroupVersion, want runtime.Object) {
			for _, info := range codecs.SupportedMediaTypes() {
				if _, table := want.(*metav1.Table); table && info.MediaType == respond.Protobuf {
					continue
				}
				for accept, encoder := range map[string]runtime.Serializer{info.MediaType + params: info.Serializer, info.MediaType + params + ";pretty=1": info.PrettySerializer} {
					if encoder == nil {
						continue
					}
					if diff := cmp.Diff(string(r.get(t, url, accept)), runtime.EncodeOrDie(codecs.EncoderForVersion(encoder, gv), want)); diff != "" {
						t.Errorf("%s as %s (-got +want):\n%.1500s", url, accept, diff)
					}
				}
			}
		}
		pod := &pods.Items[11]
		podPath := "/namespaces/" + pod.Namespace + "/pods/" + pod.Name
		for _, version := range []string{"v1", "v1beta1"} {
			gv := schema.GroupVersion{Group: metricsGroup, Version: version}
			for path, want := range map[string]runtime.Object{
				"/nodes": nodes, "/nodes/node-0001": &nodes.Items[1], "/pods": pods, podPath: pod,
				"/namespaces/team-0001/pods": &metrics.PodMetricsList{ListMeta: pods.ListMeta, Items: pods.Items[50:]},
				"/namespaces/none/pods":      &metrics.PodMetricsList{ListMeta: pods.ListMeta, Items: []metrics.PodMetrics{}},
			} {
				check("/apis/"+gv.String()+path, "", gv, want)
			}
		}

		partial := &metav1.PartialObjectMetadataList{ListMeta: pods.ListMeta}
		table := &metav1.Table{ListMeta: pods.ListMeta, ColumnDefinitions: []metav1.TableColumnDefinition{
			{Name: "Name", Type: "string", Format: "name", Description: "Name of the resource"},
			{Name: "cpu", Type: "string", Format: "quantity"},
			{Name: "memory", Type: "string", Format: "quantity"},
			{Name: "Window", Type: "string", Format: "duration"},
		}}
		for _, p := range pods.Items {
			meta := metav1.PartialObjectMetadata{TypeMeta: metav1.TypeMeta{Kind: partialKind, APIVersion: "meta.k8s.io/v1"}, ObjectMeta: p.ObjectMeta}
			var cpu, memory apiresource.Quantity
			for _, c := range p.Containers {
				cpu.Add(c.Usage["cpu"])
				memory.Add(c.Usage["memory"])
			}
			partial.Items = append(partial.Items, meta)
			table.Rows = append(table.Rows, metav1.TableRow{Cells: []any{p.Name, cpu.String(), memory.String(), p.Window.Duration.String()}, Object: runtime.RawExtension{Object: &meta}})
		}
		const as = ";g=meta.k8s.io;v=v1;as="
		check(v1+"/pods", as+partialKind+"List", metav1.SchemeGroupVersion, partial)
		check(v1+podPath, as+partialKind, metav1.SchemeGroupVersion, &partial.Items[11])
		check(v1+"/pods", as+tableKind, metav1.SchemeGroupVersion, table)
		check(v1+"/namespaces/none/pods", as+tableKind, metav1.SchemeGroupVersion, &metav1.Table{ListMeta: pods.ListMeta})
		table.Rows = []metav1.TableRow{{Cells: table.Rows[11].Cells}}
		check(v1+podPath+"?includeObject=None", as+tableKind, metav1.SchemeGroupVersion, table)
		table.Rows[0].Object.Raw = r.get(t, v1+podPath, "")
		check(v1+podPath+"?includeObject=Object", as+tableKind, metav1.SchemeGroupVersion, table)
	})
}

func FuzzScalars(f *testing.F) {
	for _, n := range []int64{0, 1, 999, 1000, 1023, 1024, 2000, 1e6, 1e9, 5e12, 1e18, 3 << 20, 1 << 60, math.MaxInt64} {
		f.Add(n, "app")
	}
	f.Add(int64(1), "a\"\\<&>\n\x7f\xff\u2028\u0080")
	f.Fuzz(func(t *testing.T, n int64, s string) {
		n = max(n, 0)
		got := []string{string(appendNanocores(nil, n)), string(appendBytes(nil, n)), string(appendString(nil, s))}
		want := []string{apiresource.NewScaledQuantity(n, apiresource.Nano).String(), apiresource.NewQuantity(n, apiresource.BinarySI).String(), string(appendMarshaled(nil, s))}
		if !cmp.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		toYAML(appendString(nil, s)) // must not panic
	})
}

// smallCluster has two responsive nodes and an unresponsive one. The pod a/moved runs on n2, but n1
// still reports it.
func smallCluster(ephemeral bool) rig {
	r, now := newRig(ephemeral), time.Now()
	using := func(cpu int64) store.Usage {
		return store.Usage{CPU: cpu, Memory: 1 << 20, Swap: store.Unknown, UnixMilli: now.UnixMilli(), Window: time.Minute}
	}
	pod := func(namespace, name string, cpu int64) store.Pod {
		return store.Pod{Namespace: namespace, Name: name, Containers: []store.Container{{Name: "c", Series: store.Series{Usage: using(cpu)}}}}
	}
	disk := func(name string, used int64, age time.Duration) *store.Disk {
		fs := store.Filesystem{UsedBytes: used, CapacityBytes: 4 << 30, AvailableBytes: 4<<30 - used, Inodes: store.Unknown, InodesUsed: store.Unknown, InodesFree: store.Unknown}
		return &store.Disk{Received: now, Node: fs, Pods: []store.PodDisk{{
			Namespace: "a", Name: name, EphemeralBytes: 1536, Containers: []store.ContainerDisk{{Name: "c", EphemeralBytes: 1024}},
			Volumes: []store.Volume{{Name: "data", Claim: "shared", Timestamp: now.Add(-age), Filesystem: fs}},
		}}}
	}
	r.addNode("n1", map[string]string{"pool": "x"}, using(1), []store.Pod{pod("a", "deleted", 1), pod("a", "moved", 111), {Namespace: "a", Name: "new"}, pod("a", "web", 1), pod("b", "web", 1)}, disk("web", 1<<30, time.Second))
	r.addNode("n2", nil, using(2), []store.Pod{pod("a", "moved", 222)}, disk("moved", 1<<29, time.Minute))
	r.Nodes.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n3"}})
	r.Store.Put(store.Record{Status: v1alpha1.ScrapeStatus{Name: "n3", State: v1alpha1.Failing, Failure: &v1alpha1.Failure{Reason: v1alpha1.Timeout, Message: "silent", Remedy: "look"}}})
	r.addPod("b", "web", "n1", map[string]string{"app": "web", "rank": "3"})
	r.addPod("a", "web", "n1", map[string]string{"app": "web"})
	r.addPod("a", "moved", "n2", nil)
	r.addPod("a", "new", "n1", nil)   // sampled once
	r.addPod("a", "newer", "n1", nil) // never sampled
	r.addPod("a", "dark", "n3", nil)
	return r
}

func TestSelectors(t *testing.T) {
	r := smallCluster(false)
	for url, want := range map[string]string{
		v1 + "/pods": "a/moved a/web b/web",
		v1 + "/pods?limit=1&continue=x&resourceVersion=0&watch=false":          "a/moved a/web b/web",
		v1 + "/pods?labelSelector=app%3Dweb":                                   "a/web b/web",
		v1 + "/pods?labelSelector=!app":                                        "a/moved",
		v1 + "/pods?labelSelector=app+in+(web,db),rank>2":                      "b/web",
		v1 + "/pods?fieldSelector=metadata.name%3Dweb":                         "a/web b/web",
		v1 + "/pods?fieldSelector=metadata.namespace%3Da,metadata.name!%3Dweb": "a/moved",
		v1 + "/namespaces/a/pods?fieldSelector=metadata.namespace%3Db":         "",
		v1 + "/pods?fieldSelector=spec.nodeName%3Dn1":                          "a/web b/web",
		v1 + "beta1/pods?fieldSelector=spec.nodeName!%3Dn1":                    "a/moved",
		v1 + "/namespaces/b/pods?fieldSelector=spec.nodeName%3Dn9":             "",
		v1 + "/namespaces/b/pods/":                                             "b/web",
		v1 + "/nodes":                                                          "/n1 /n2",
		v1 + "/nodes?labelSelector=pool":                                       "/n1",
		v1 + "/nodes?fieldSelector=metadata.name%3Dn2":                         "/n2",
		v1 + "beta1/nodescrapes?labelSelector=!pool":                           "/n2 /n3",
		v1alpha1.Path + "/podstoragemetrics?labelSelector=app":                 "a/web",
		v1alpha1.Path + "/volumemetrics?labelSelector=!app":                    "a/shared",
		v1alpha1.Path + "/volumemetrics?labelSelector=rank":                    "",
		v1alpha1.Path + "/volumemetrics?fieldSelector=metadata.name!%3Dshared": "",
		v1alpha1.Path + "/namespaces/b/volumemetrics":                          "",
	} {
		var names []string
		for _, item := range decode[metav1.PartialObjectMetadataList](t, r.get(t, url, "")).Items {
			names = append(names, item.Namespace+"/"+item.Name)
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%s: got %q, want %q", url, got, want)
		}
	}
}

func TestPodOfTwoKubelets(t *testing.T) {
	if got := smallCluster(false).get(t, v1+"/namespaces/a/pods/moved", ""); !bytes.Contains(got, []byte(`"usage":{"cpu":"222n","memory":"1Mi"}`)) {
		t.Errorf("got %s, want the usage on the node that the pod names", got)
	}
}

func TestErrors(t *testing.T) {
	r := smallCluster(false)
	const unknown, method = "the server could not find the requested resource", "the server does not allow this method"
	for _, tc := range []struct {
		method, url, accept string
		code                int
		message             string // expected prefix
	}{
		{"GET", v1 + "/nodes/n9", "", 404, `node "n9" not found`},
		{"GET", v1 + "/nodes/n3", "", 404, `nodemetrics.metrics.k8s.io "n3" not found: node n3 cannot be scraped (Timeout): silent; look`},
		{"GET", v1 + "/namespaces/a/pods/deleted", asTable, 404, `pods "deleted" not found: no pod of that name is in phase Running`},
		{"GET", v1 + "/namespaces/a/pods/dark", "", 404, `podmetrics.metrics.k8s.io "a/dark" not found: node n3 is not being scraped (Timeout)`},
		{"GET", v1alpha1.Path + "/namespaces/a/podstoragemetrics/dark", "", 404, `podstoragemetrics.metrics.holdfast.dev "dark" not found: node n3`},
		{"GET", v1alpha1.Path + "/namespaces/a/volumemetrics/x", "", 404, `volumemetrics.metrics.holdfast.dev "x" not found: no running pod`},
		{"GET", v1 + "/services", "", 404, unknown},
		{"GET", v1 + "/pods/web", "", 404, unknown},
		{"GET", v1 + "/namespaces/a/nodes", "", 404, unknown}, // a role in one namespace must not show nodes
		{"GET", v1 + "/nodes/n1/status", "", 404, unknown},
		{"GET", v1 + "/watch/pods", "", 404, unknown},
		{"POST", v1 + "/proxy/nodes/n1", "", 404, unknown},
		{"GET", v1 + "alpha1", "", 404, unknown},
		{"POST", v1 + "alpha1", "", 404, unknown},
		{"GET", "/openapi/v3/apis/x/v1", "", 404, unknown},
		{"GET", v1 + "/pods?watch=true", "", 405, `watch is not supported on resources of kind "pods.metrics.k8s.io"`},
		{"GET", v1 + "/nodes?watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan", "", 405, "watch is not supported"},
		{"GET", v1 + "/pods?watch=true", "application/cbor", 405, "watch is not supported"},
		{"GET", "/nothing", "", 404, unknown},
		{"POST", v1 + "/nodes", "", 405, method},
		{"DELETE", v1 + "/namespaces/a/pods/web", "", 405, method},
		{"PUT", v1, "", 405, method},
		{"GET", v1 + "/pods?labelSelector=a+b", "", 400, "unable to parse requirement"},
		{"GET", v1 + "/pods?limit=many", "", 400, "strconv.ParseInt"},
		{"GET", v1 + "/pods?fieldSelector=spec.other%3Dn1", "", 400, `"spec.other" is not a known field selector: only "metadata.name", "metadata.namespace", "spec.nodeName"`},
		{"GET", v1 + "/nodes?fieldSelector=spec.nodeName%3Dn1", "", 400, `"spec.nodeName" is not a known field selector: only "metadata.name", "metadata.namespace"`},
		{"GET", v1 + "/pods?resourceVersionMatch=Exact", "", 422, `ListOptions.meta.k8s.io "" is invalid`},
		{"GET", v1 + "/pods?includeObject=All", asTable, 400, "includeObject"},
		{"GET", v1 + "/pods", "application/cbor", 406, "only the following media types are accepted: application/json, application/yaml, application/vnd.kubernetes.protobuf"},
		{"GET", v1 + "/pods", respond.Protobuf + ";as=Table;g=meta.k8s.io;v=v1", 406, "only the following"},
	} {
		w := r.do(newRequest(t, tc.method, tc.url, tc.accept))
		switch got := decode[metav1.Status](t, w.Body.Bytes()); {
		case w.Code != tc.code:
			t.Errorf("%s %s: got %d %s, want %d", tc.method, tc.url, w.Code, w.Body, tc.code)
		case int(got.Code) != tc.code:
			t.Errorf("%s %s: the code in the body: got %v, want %v", tc.method, tc.url, int(got.Code), tc.code)
		case got.Kind != "Status":
			t.Errorf("%s %s: kind: got %q, want Status", tc.method, tc.url, got.Kind)
		case !strings.HasPrefix(got.Message, tc.message):
			t.Errorf("%s %s: got the message %q, want one that begins with %q", tc.method, tc.url, got.Message, tc.message)
		}
	}
}

func TestStorage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := smallCluster(true)
		got := decode[v1alpha1.VolumeMetrics](t, r.get(t, v1alpha1.Path+"/namespaces/a/volumemetrics/shared", respond.Protobuf+",*/*"))
		if diff := cmp.Diff(got.VolumeUsage, v1alpha1.VolumeUsage{
			Timestamp: metav1.NewTime(time.Now().Add(-time.Second)), UsedBytes: known(1 << 30), CapacityBytes: known(4 << 30), AvailableBytes: known(3 << 30),
			Mounts: []v1alpha1.Mount{{PodName: "moved", VolumeName: "data", NodeName: "n2"}, {PodName: "web", VolumeName: "data", NodeName: "n1"}},
			Absent: v1alpha1.Absent{"growth": historyDisabled},
		}); diff != "" {
			t.Errorf("a claim of two pods (-got +want):\n%s", diff)
		}
		for url, want := range map[string][]any{
			v1alpha1.Path + "/volumemetrics":     {"shared", "1.0Gi", "4.0Gi", "25%", "moved + 1 more", "1s ago", "3.0Gi", "<unknown>", "n2", "<unknown>"},
			v1alpha1.Path + "/podstoragemetrics": {"moved", "1.5Ki", "0s ago", "n2"},
			v1alpha1.Path + "/nodescrapes/n3":    {"n3", "Failing", "<never>", "0s", "0", "<never>", "Timeout", "silent; look"},
			v1 + "/nodes":                        {"n1", "1n", "1Mi", "1m0s", "1.0Gi"},
		} {
			if table := decode[metav1.Table](t, r.get(t, url, asTable)); len(table.ColumnDefinitions) != len(want) || !cmp.Equal(table.Rows[0].Cells, want) {
				t.Errorf("%s: got %q in %d columns, want %q", url, table.Rows[0].Cells, len(table.ColumnDefinitions), want)
			}
		}
		for accept, want := range map[string]string{respond.JSON: `"ephemeral-storage":"1Ki"`, respond.Protobuf: "ephemeral-storage\x12\x05\x0a\x031Ki"} {
			for _, on := range []bool{false, true} {
				if got := smallCluster(on).get(t, v1+"/pods", accept); bytes.Contains(got, []byte(want)) != on {
					t.Errorf("with the switch %v: got %q", on, got)
				}
			}
		}
	})
}

func TestGzip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(false)
		r.fill(50)
		for url, compressed := range map[string]bool{v1 + "/pods": true, v1 + "/nodes": false} {
			req := newRequest(t, http.MethodGet, url, "")
			req.Header.Set("Accept-Encoding", "br, gzip")
			w := r.do(req)
			if encoding := w.Header().Get("Content-Encoding"); (encoding == "gzip") != compressed {
				t.Fatalf("%s: encoding %q", url, encoding)
			}
			var body io.Reader = w.Body
			if compressed {
				var err error
				if body, err = gzip.NewReader(body); err != nil {
					t.Fatal(err)
				}
			}
			switch got, err := io.ReadAll(body); {
			case err != nil:
				t.Errorf("%s: %v", url, err)
			case !json.Valid(got):
				t.Errorf("%s: the response is not valid JSON", url)
			case !bytes.Equal(got, r.get(t, url, "")):
				t.Errorf("%s: the response differs from the plain one", url)
			}
		}
	})
}

func TestProtobufOverSpoolBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(false)
		r.fill(50)
		want := r.get(t, v1+"/pods", respond.Protobuf)
		for _, chunks := range []int64{0, 2, spoolBudget} {
			r.spools = semaphore.NewWeighted(chunks)
			if !bytes.Equal(r.get(t, v1+"/pods", respond.Protobuf), want) || !r.spools.TryAcquire(chunks) {
				t.Errorf("with %d chunks: the response differs, or not all chunks were released", chunks)
			}
		}

		// A scrape between the two encoding passes must not affect the response.
		r.spools = semaphore.NewWeighted(0)
		w := interrupting{httptest.NewRecorder(), func() {
			r.addNode("node-0049", nil, store.Usage{}, nil, nil)
			r.addPod("team-0029", "web-5d8f7c9b6d-001490", "elsewhere", nil)
		}}
		if r.ServeHTTP(w, newRequest(t, http.MethodGet, v1+"/pods", respond.Protobuf)); !bytes.Equal(w.Body.Bytes(), want) {
			t.Error("the list changed while it was sent")
		}
	})
}

// interrupting is a ResponseWriter that runs a hook before each write.
type interrupting struct {
	*httptest.ResponseRecorder
	before func()
}

func (w interrupting) Write(data []byte) (int, error) {
	w.before()
	return w.ResponseRecorder.Write(data)
}

// sink is a ResponseWriter that discards its input.
type sink struct {
	http.ResponseWriter
	largest, total int
}

func (s *sink) Write(data []byte) (int, error) {
	s.largest, s.total = max(s.largest, len(data)), s.total+len(data)
	return len(data), nil
}

func TestListsAreStreamed(t *testing.T) {
	r := newRig(false)
	r.fill(100)
	for _, accept := range []string{respond.JSON, respond.Protobuf, asTable} {
		req, w := newRequest(t, http.MethodGet, v1+"/pods", accept), &sink{ResponseWriter: httptest.NewRecorder()}
		if allocations := testing.AllocsPerRun(2, func() { r.ServeHTTP(w, req) }); allocations > 500 || w.largest > 256<<10 {
			t.Errorf("3,000 pods as %s: %v allocations, and a write of %d bytes", accept, allocations, w.largest)
		}
	}
}

func BenchmarkList(b *testing.B) {
	r := newRig(false)
	r.fill(1000)
	for _, bc := range []struct{ name, path, accept, encoding string }{
		{"json", "/pods", respond.JSON, ""},
		{"gzip", "/pods", respond.JSON, "gzip"},
		{"protobuf", "/pods", respond.Protobuf, ""},
		{"table", "/pods", asTable, ""},
		{"autoscaler", "/namespaces/team-0007/pods?labelSelector=pod-template-hash%3D37", respond.Protobuf, ""},
	} {
		b.Run(bc.name, func(b *testing.B) {
			req, w := newRequest(b, http.MethodGet, v1+bc.path, bc.accept), &sink{ResponseWriter: httptest.NewRecorder()}
			req.Header.Set("Accept-Encoding", bc.encoding)
			b.ReportAllocs()
			for b.Loop() {
				r.ServeHTTP(w, req)
			}
			b.ReportMetric(float64(w.total/b.N), "sent-B/op")
		})
	}
}

// BenchmarkEncoding lists 3,000 pods. The library starts from finished objects, whose construction the copy stands for.
func BenchmarkEncoding(b *testing.B) {
	scheme := runtime.NewScheme()
	install.Install(scheme)
	codecs := serializer.NewCodecFactory(scheme)
	r := newRig(false)
	r.fill(100)
	for name, accept := range map[string]string{"json": respond.JSON, "protobuf": respond.Protobuf} {
		req, w := newRequest(b, http.MethodGet, v1+"/pods", accept), &sink{ResponseWriter: httptest.NewRecorder()}
		benchkit.Run(b, name+"/own", func() error {
			r.ServeHTTP(w, req)
			return nil
		})

		info, _ := runtime.SerializerInfoForMediaType(codecs.SupportedMediaTypes(), accept)
		list, _, err := info.Serializer.Decode(r.do(req).Body.Bytes(), nil, nil)
		if err != nil {
			b.Fatal(err)
		}
		benchkit.Run(b, name+"/library", func() error { return info.Serializer.Encode(list.DeepCopyObject(), io.Discard) })
	}
}
