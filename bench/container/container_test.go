// Package container compares the start of a node in a container with that on the host. Run it with
// bench/run container.
package container

import (
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/bench/page"
	"github.com/holdfast-dev/holdfast/test/harness/podman"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

var (
	bin      = flag.String("bin", "../../bin", "the directory with holdfast and images/node.tar")
	examples = flag.String("examples", "../../examples", "the directory with hello.yaml")
	rounds   = flag.Int("rounds", 5, "how often each start is timed")
)

// BenchmarkFirstResponse times, in turns, a new node from its command to the first response of a
// Deployment through its LoadBalancer.
func BenchmarkFirstResponse(b *testing.B) {
	head, err := page.Head("container", fmt.Sprintf("A new node with examples/hello.yaml; median of %d", *rounds))
	testkit.Must(b, err)
	engine := podman.New(b, filepath.Join(*bin, "images", "node.tar"), "")
	manifests := b.TempDir()
	hello, err := os.ReadFile(filepath.Join(*examples, "hello.yaml"))
	testkit.Must(b, err)
	testkit.Must(b, os.WriteFile(filepath.Join(manifests, "hello.yaml"), hello, 0o644))

	var onHost, inContainer, engineOnly []float64
	for range *rounds {
		root := b.TempDir()
		onHost = append(onHost, untilResponse(b, "8000", func() { holdfast(b, root, "up", "--detach", "--manifest-dir", manifests) }))
		holdfast(b, root, "uninstall", "--yes")

		inContainer = append(inContainer, untilResponse(b, "8001", func() {
			engine.Run("run", "-d", "--name", "node", "--privileged", "-p", "127.0.0.1:8001:8000", "-v", manifests+":/manifests", podman.Image)
		}))
		engine.Run("rm", "--force", "--volumes", "--time", "0", "node")

		start := time.Now()
		engine.Run("run", "-d", "--name", "empty", "--privileged", "-p", "127.0.0.1:8001:8000", "--entrypoint", "sleep", podman.Image, "60")
		engineOnly = append(engineOnly, time.Since(start).Seconds())
		engine.Run("rm", "--force", "--volumes", "--time", "0", "empty")
	}

	text := head + "| to the first response | `podman run` | `holdfast up` on the host | ratio | Podman's own share |\n|---|--:|--:|--:|--:|\n" +
		fmt.Sprintf("| a new node | %.2f s | %.2f s | %.2f | %.2f s |\n", median(inContainer), median(onHost), median(inContainer)/median(onHost), median(engineOnly))
	fmt.Print(text)
}

// untilResponse returns the seconds from the call of start until a port of this host responds.
func untilResponse(b *testing.B, port string, start func()) float64 {
	b.Helper()
	client := &http.Client{Timeout: 100 * time.Millisecond, Transport: &http.Transport{DisableKeepAlives: true}}
	began := time.Now()
	start()
	for time.Since(began) < 2*time.Minute {
		if resp, err := client.Get("http://127.0.0.1:" + port); err == nil {
			resp.Body.Close()
			return time.Since(began).Seconds()
		}
		time.Sleep(20 * time.Millisecond)
	}
	b.Fatalf("port %s does not respond", port)
	return 0
}

func holdfast(b *testing.B, root string, args ...string) {
	b.Helper()
	if out, err := exec.Command(filepath.Join(*bin, "holdfast"), append([]string{"--root-dir", root}, args...)...).CombinedOutput(); err != nil {
		b.Fatalf("holdfast %v: %v\n%s", args, err, out)
	}
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
