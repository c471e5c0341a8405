package manifestdir_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/podsource"
)

const webManifest = `apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  containers:
  - name: web
    %s
`

// Pods from two sources merge into one ordered stream of updates. A broken edit stops no pod.
// Simulated: the API server. The manifest is a real file, and no container runs.
func Example() {
	path, err := os.MkdirTemp("", "manifests")
	check(err)
	defer func() { check(os.RemoveAll(path)) }()

	log := slog.New(slog.DiscardHandler)
	var latest atomic.Pointer[manifestdir.Set]
	dir := manifestdir.New(manifestdir.Config{
		Dir: path, Parser: manifest.New(), Log: log,
		Publish: func(_ context.Context, set manifestdir.Set) { latest.Store(&set) },
	})
	deliveries := make(chan desired.Delivery)
	files := podsource.NewStatic(podsource.StaticConfig{
		Source: "file", Node: "node1", Log: log,
		Deliver: func(_ context.Context, d desired.Delivery) { deliveries <- d },
	})

	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	running.Go(func() { check(dir.Run(ctx)) })
	running.Go(func() { check(files.Run(ctx)) })

	pods := desired.New("file", "api")
	write := func(lastLine string) {
		check(os.WriteFile(filepath.Join(path, "web.yaml"), fmt.Appendf(nil, webManifest, lastLine), 0o600))
		check(dir.Rescan(ctx))
		set := latest.Load()
		for _, problem := range set.Problems {
			fmt.Println("  ->", problem)
		}
		files.Update(set.Documents)
		merge(pods, <-deliveries)
	}
	assign := func(image string) {
		db := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "db", UID: "1"},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Image: image}}},
		}
		merge(pods, desired.Delivery{Source: "api", Pods: []*corev1.Pod{db}})
	}

	fmt.Println("The file web.yaml appears in the manifest directory of node1.")
	write("image: web:1")
	fmt.Println("The API server assigns the pod db to node1, and then changes its image.")
	assign("db:1")
	assign("db:2")
	fmt.Println("An edit of web.yaml misspells a field.")
	write("imag: web:2")
	fmt.Println("The field is corrected. A changed file replaces its pod.")
	write("image: web:2")

	// Output:
	// The file web.yaml appears in the manifest directory of node1.
	//   -> ADD web-node1 (image web:1, source file)
	// The API server assigns the pod db to node1, and then changes its image.
	//   -> ADD db (image db:1, source api)
	//   -> UPDATE db (image db:2, source api)
	// An edit of web.yaml misspells a field.
	//   -> web.yaml:7: Pod default/web: spec.containers[0].imag: unknown field; did you mean "image"?
	//   -> no update; the node keeps its 2 pods
	// The field is corrected. A changed file replaces its pod.
	//   -> REMOVE web-node1 (image web:1, source file)
	//   -> ADD web-node1 (image web:2, source file)
}

// merge applies a delivery, and prints the resulting updates.
func merge(pods *desired.Pods, d desired.Delivery) {
	updates := pods.Merge(d, time.Now())
	if len(updates) == 0 {
		fmt.Printf("  -> no update; the node keeps its %d pods\n", len(pods.All()))
	}
	for _, update := range updates {
		for _, pod := range update.Pods {
			fmt.Printf("  -> %s %s (image %s, source %s)\n", update.Op, pod.Name, pod.Spec.Containers[0].Image, update.Source)
		}
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
