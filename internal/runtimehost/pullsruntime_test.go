//go:build full

package runtimehost

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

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
	server   *httptest.Server
}

func newPuller(t *testing.T, id string) puller {
	t.Helper()
	return newPullerWith(t, testConfig(t, id))
}

func newPullerWith(t *testing.T, cfg Config) puller {
	t.Helper()
	h, _ := run(t, cfg)
	p := puller{node: dial(t, h, grpc.WithUnaryInterceptor(h.trackPull)), host: h, registry: imageregistry.New()}
	p.server = httptest.NewServer(p.registry)
	t.Cleanup(p.server.Close)
	return p
}

// publish pushes an image with one layer of a size, and returns its name.
func (p puller) publish(repository string, size int) string {
	p.t.Helper()
	image := p.server.Listener.Addr().String() + "/" + repository + ":1"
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

func TestPullRestartsALayerThatCannotBeResumed(t *testing.T) {
	p := newPuller(t, "ranges")
	image := p.publish("large", largeLayer)
	speedUp := p.registry.SlowDown("large")
	_, interrupt := p.begin(image)
	interrupt()
	speedUp()

	p.registry.RejectRanges()
	testkit.Must(t, p.pull(t.Context(), image))
	if got := p.registry.Restarts("large"); got != 1 {
		t.Errorf("got %d blobs that began again, want 1", got)
	}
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

	t.Log("Disk pressure and \"image prune\" remove the partial layers of interrupted pulls, and no others.")
	wantAbandoned := func(want bool) {
		t.Helper()
		if bytes, err := p.host.AbandonedBytes(t.Context()); err != nil || (bytes > 0) != want {
			t.Errorf("got %d abandoned bytes, %v, want some: %t", bytes, err, want)
		}
	}
	wantAbandoned(false)
	interrupts[0]()
	wantAbandoned(true)
	testkit.Must(t, p.host.CollectGarbage(t.Context()))
	if got := p.partialLayers(); len(got) != 2 {
		t.Errorf("got the partial layers %v, want those of two pulls", got)
	}
	wantAbandoned(false)
}

// TestPullOnAPoorLine receives less of a layer than containerd buffers, and then loses its connection.
func TestPullOnAPoorLine(t *testing.T) {
	cfg := testConfig(t, "poorline")
	cfg.MaxConcurrentDownloads = 1
	p := newPullerWith(t, cfg)
	image := p.publish("large", largeLayer)

	reset := make(chan struct{})
	var wasReset atomic.Bool
	p.server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response := httptest.NewRecorder()
		p.registry.ServeHTTP(response, r)
		maps.Copy(w.Header(), response.Header())
		w.WriteHeader(response.Code)
		if response.Body.Len() < largeLayer || wasReset.Swap(true) {
			_, _ = response.Body.WriteTo(w) // containerd notices what is missing
			return
		}
		trickleUntilReset(t, w, response.Body, reset)
	})

	pulled := make(chan error, 1)
	go func() { pulled <- p.pull(t.Context(), image) }()
	testkit.Until(t, "the download has a rate before its layer has grown", func() bool {
		return slices.ContainsFunc(p.host.Downloads(), func(d Download) bool {
			return d.TotalBytes > largeLayer && d.Bytes < 1<<20 && d.BytesPerSecond > 0
		})
	})
	close(reset)
	testkit.Must(t, <-pulled)
	if restarts := p.registry.Restarts("large"); restarts != 0 {
		t.Errorf("got %d blobs that began again, want 0", restarts)
	}
}

// trickleUntilReset sends 1 KiB of a response each second, and then resets the connection.
func trickleUntilReset(t *testing.T, w http.ResponseWriter, body *bytes.Buffer, reset <-chan struct{}) {
	controller := http.NewResponseController(w)
	for {
		_, _ = w.Write(body.Next(1 << 10)) // containerd notices what is missing
		_ = controller.Flush()
		select {
		case <-time.After(time.Second):
		case <-t.Context().Done():
			return
		case <-reset:
			conn, _, err := controller.Hijack()
			if err == nil {
				err = errors.Join(conn.(*net.TCPConn).SetLinger(0), conn.Close())
			}
			if err != nil {
				t.Error(err)
			}
			return
		}
	}
}
