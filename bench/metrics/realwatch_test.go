//go:build full

package main

import (
	"compress/gzip"
	"encoding/binary"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/test/harness/controlplane"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestPodWatchOfRealAPIServer takes the benchmark's pods through their lives on a real API server. It logs the
// traffic of each server's pod watch, and checks that the simulated API server compresses the same events alike.
func TestPodWatchOfRealAPIServer(t *testing.T) {
	const count = 50
	api := controlplane.Start(t, controlplane.Config{})
	api.Stop(controlplane.ControllerManager) // It would delete the pods of nodes that do not exist.
	upstream := openWatch(t, api, ";as=PartialObjectMetadata;g=meta.k8s.io;v=v1", "status.phase=Running")
	holdfast := openWatch(t, api, "", "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed,status.phase!=Unknown")

	pods := api.Admin().CoreV1().Pods(metav1.NamespaceDefault)
	for i := range count {
		live(t, pods, new(cluster).pod(i, i%podsPerNode, 0))
		upstream.readUntilDeletion(t)
		holdfast.readUntilDeletion(t)
	}

	for name, w := range map[string]*realWatch{"upstream": upstream, "Holdfast": holdfast} {
		simulated := w.simulated.traffic
		t.Logf("%s: %d bytes for a pod's life, %d uncompressed", name, w.received/count, simulated.plain.Load()/count)
		if ratio := float64(simulated.sent.Load()) / float64(w.received); ratio < 0.9 || ratio > 1.1 {
			t.Errorf("%s: the simulated API server sends %.2f of the real one's bytes", name, ratio)
		}
	}
	t.Logf("Holdfast ÷ upstream: %.2f", float64(holdfast.received)/float64(upstream.received))
}

// live makes the writes of a controller and a kubelet for a pod, from its creation to its removal.
func live(t *testing.T, pods typedcorev1.PodInterface, ready *corev1.Pod) {
	t.Helper()
	ctx := t.Context()
	pod, err := pods.Create(ctx, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{GenerateName: ready.GenerateName, Labels: ready.Labels, OwnerReferences: ready.OwnerReferences},
		Spec:       ready.Spec,
	}, metav1.CreateOptions{FieldManager: "kube-controller-manager"})
	testkit.Must(t, err)

	for _, c := range replacement(ready, ready) {
		switch {
		case c.after == nil:
			testkit.Must(t, pods.Delete(ctx, pod.Name, *metav1.NewDeleteOptions(0)))
		case c.after.DeletionTimestamp != nil && pod.DeletionTimestamp == nil:
			testkit.Must(t, pods.Delete(ctx, pod.Name, metav1.DeleteOptions{}))
			pod, err = pods.Get(ctx, pod.Name, metav1.GetOptions{})
		case len(c.after.Status.ContainerStatuses) > 0:
			status := c.after.Status
			status.QOSClass = pod.Status.QOSClass
			pod.Status = status
			pod, err = pods.UpdateStatus(ctx, pod, metav1.UpdateOptions{FieldManager: "kubelet"})
		}
		testkit.Must(t, err)
	}
}

// A realWatch counts the bytes of a watch, and passes its events on to the simulated API server's writer.
type realWatch struct {
	body      io.Reader
	received  int
	events    io.Reader // body, uncompressed
	simulated *watchWriter
}

func openWatch(t *testing.T, api *controlplane.Test, form, selector string) *realWatch {
	t.Helper()
	config, err := api.Config(api.Kubeconfig())
	testkit.Must(t, err)
	client, err := rest.HTTPClientFor(config)
	testkit.Must(t, err)

	query := url.Values{
		"watch": {"true"}, "fieldSelector": {selector},
		"sendInitialEvents": {"true"}, "resourceVersionMatch": {"NotOlderThan"}, "allowWatchBookmarks": {"true"},
	}
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, api.URL()+"/api/v1/pods?"+query.Encode(), nil)
	testkit.Must(t, err)
	request.Header.Set("Accept", runtime.ContentTypeProtobuf+form)
	request.Header.Set("Accept-Encoding", "gzip")
	response, err := client.Do(request)
	testkit.Must(t, err)
	t.Cleanup(func() { _ = response.Body.Close() })

	w := &realWatch{body: response.Body, simulated: newWatchWriter(httptest.NewRecorder(), request)}
	w.events, err = gzip.NewReader(w)
	testkit.Must(t, err)
	return w
}

func (w *realWatch) Read(p []byte) (int, error) {
	n, err := w.body.Read(p)
	w.received += n
	return n, err
}

func (w *realWatch) readUntilDeletion(t *testing.T) {
	t.Helper()
	for event := (metav1.WatchEvent{}); event.Type != string(watch.Deleted); {
		frame := io.TeeReader(w.events, w.simulated)
		var size uint32
		testkit.Must(t, binary.Read(frame, binary.BigEndian, &size))
		data := make([]byte, size)
		_, err := io.ReadFull(frame, data)
		testkit.Must(t, err)
		testkit.Must(t, event.Unmarshal(data))
		testkit.Must(t, w.simulated.Flush())
	}
}
