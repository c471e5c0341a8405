//go:build full

package runtimehost

import (
	"bytes"
	"context"
	"crypto/rand"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/fakes/imageregistry"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const largeLayer = 16 << 20

// A puller is a containerd with a registry.
type puller struct {
	node
	host     *Host
	registry *imageregistry.Registry
	address  string
}

func newPuller(t *testing.T, id string) puller {
	t.Helper()
	h, _ := run(t, testConfig(t, id))
	p := puller{node: dial(t, h, grpc.WithUnaryInterceptor(h.trackPull)), host: h, registry: imageregistry.New()}
	server := httptest.NewServer(p.registry)
	t.Cleanup(server.Close)
	p.address = server.Listener.Addr().String()
	return p
}

// publish pushes an image with one layer of a size, and returns its name.
func (p puller) publish(repository string, size int) string {
	p.t.Helper()
	image := p.address + "/" + repository + ":1"
	content := make([]byte, size)
	rand.Read(content)
	var archive bytes.Buffer
	_, err := ociimage.Build(&archive, ociimage.Image{Refs: []string{image}, Files: map[string]ociimage.File{"/data": {Mode: 0o644, Content: content}}})
	testkit.Must(p.t, err)
	p.registry.Push(p.t, repository, "1", archive.Bytes())
	return image
}

func (p puller) pull(ctx context.Context, image string) error {
	_, err := p.images.PullImage(ctx, &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: image}})
	return err
}

// begin starts a pull, and returns once bytes arrive. interrupt cancels the pull.
func (p puller) begin(image string) (d Download, interrupt func()) {
	p.t.Helper()
	ctx, cancel := context.WithCancel(p.t.Context())
	var pulling sync.WaitGroup
	pulling.Go(func() { _ = p.pull(ctx, image) }) // it is cancelled
	interrupt = func() {
		cancel()
		pulling.Wait()
	}
	p.t.Cleanup(interrupt)

	testkit.Until(p.t, "bytes of "+image+" arrive", func() bool {
		downloads := p.host.Downloads()
		i := slices.IndexFunc(downloads, func(d Download) bool { return d.Image == image && d.BytesPerSecond > 0 })
		if i >= 0 {
			d = downloads[i]
		}
		return i >= 0
	})
	return d, interrupt
}

// partialLayers returns the files of containerd's ingests.
func (p puller) partialLayers() []string {
	files, _ := filepath.Glob(filepath.Join(string(p.cfg.store()), "*.content", "ingest", "*", "data")) // The pattern is valid.
	return files
}

// collect runs containerd's garbage collector.
func (p puller) collect() {
	p.t.Helper()
	conn, err := p.host.connect()
	testkit.Must(p.t, err)
	testkit.Must(p.t, collect(p.t.Context(), conn))
	testkit.Must(p.t, conn.Close())
}

func TestPullResumes(t *testing.T) {
	p := newPuller(t, "resume")
	image := p.publish("large", largeLayer)
	speedUp := p.registry.SlowDown("large")

	first, interrupt := p.begin(image)
	if first.TotalBytes < largeLayer || first.TotalBytes > largeLayer*11/10 || first.Bytes >= first.TotalBytes {
		t.Errorf("got %+v for a layer of %d bytes", first, largeLayer)
	}
	interrupt()
	if left := p.host.Downloads(); len(left) > 0 {
		t.Errorf("after the pull: got the downloads %+v", left)
	}
	p.collect()

	speedUp()
	testkit.Must(t, p.pull(t.Context(), image))
	testkit.Must(t, p.pull(t.Context(), image))
	if restarts, pulls := p.registry.Restarts("large"), p.registry.Pulls("large"); restarts != 0 || pulls != 1 {
		t.Errorf("got %d blobs that began again and %d counted pulls, want 0 and 1", restarts, pulls)
	}

	conn, err := p.host.connect()
	testkit.Must(t, err)
	if leases, err := (contentStore{conn}).pullLeases(t.Context()); err != nil || len(leases) > 0 {
		t.Errorf("after the last pull: got the leases %v, %v", leases, err)
	}
	testkit.Must(t, conn.Close())
}

func TestPullDiscardsADamagedLayer(t *testing.T) {
	p := newPuller(t, "damaged")
	image := p.publish("large", largeLayer)
	speedUp := p.registry.SlowDown("large")
	_, interrupt := p.begin(image)
	interrupt()
	speedUp()

	// A power cut can leave zeros in a file that was not synced.
	for _, name := range p.partialLayers() {
		file, err := os.OpenFile(name, os.O_WRONLY, 0)
		testkit.Must(t, err)
		_, err = file.Write(make([]byte, 1<<19))
		testkit.Must(t, err)
		testkit.Must(t, file.Close())
	}
	if err := p.pull(t.Context(), image); err == nil || !strings.Contains(err.Error(), "unexpected commit digest") {
		t.Fatalf("got %v, want the error of a damaged layer", err)
	}
	testkit.Must(t, p.pull(t.Context(), image))
}

func TestPullsRunSideBySide(t *testing.T) {
	p := newPuller(t, "parallel")
	// By default, containerd fetches three blobs at a time.
	var interrupts []func()
	for _, repository := range []string{"a", "b", "c"} {
		p.registry.SlowDown(repository)
		_, interrupt := p.begin(p.publish(repository, largeLayer))
		interrupts = append(interrupts, interrupt)
	}
	testkit.Must(t, p.pull(t.Context(), p.publish("small", 100)))

	t.Log("Disk pressure removes the partial layers of interrupted pulls, and no others.")
	interrupts[0]()
	testkit.Must(t, p.host.CollectGarbage(t.Context()))
	if got := p.partialLayers(); len(got) != 2 {
		t.Errorf("got the partial layers %v, want those of two pulls", got)
	}
}
