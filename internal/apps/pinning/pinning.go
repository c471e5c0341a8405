// Package pinning makes the pods of a workload run the digests that its image tags once resolved to.
//
// Pod specs stay as written. [Pinner.Admit] copies a workload's digests into an annotation of each new
// pod, which the kubelet reads whenever it starts a container; see package imagepin. A pod's pins change
// only if it was created without them, or their image is lost: it is then pinned to the images that it runs.
//
// The package stores nothing: its caller decides on the digests, and passes them to [Pinner.Set] after
// each start. Run starts no goroutines. All methods are safe for concurrent use.
package pinning

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/types"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podsync"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/registries"
)

// Digests maps image references, as written, to digests such as "sha256:…".
type Digests map[string]string

// A Workload holds the pins of a Deployment, StatefulSet or DaemonSet.
type Workload struct {
	Digests Digests
	// RestartedAt identifies the last "kubectl rollout restart" that Digests accounts for.
	RestartedAt string
}

func (w Workload) equal(other Workload) bool {
	return w.RestartedAt == other.RestartedAt && maps.Equal(w.Digests, other.Digests)
}

// A Request names the image of a pod that is not in the API yet.
type Request = podsync.Candidate

// kubelet is the access to the node's images. A missing image is nil, and no error.
type kubelet interface {
	PrefetchImage(ctx context.Context, r Request) (*runtimeapi.Image, error)
	PullCredentials(ctx context.Context, r Request) []criconfig.Credential
	LocalImage(ctx context.Context, ref string) (*runtimeapi.Image, error)
	ImportedImage(ctx context.Context, name string) (*runtimeapi.Image, error)
}

// Config configures a Pinner.
type Config struct {
	// Enabled is the setting pinImages.
	Enabled bool
	// BuiltIn lists the images that an upgrade of the node replaces. They are never pinned.
	BuiltIn []string
	Kubelet kubelet
	Pods    corev1.PodsGetter
	// LookUp queries a registry for a tag. If it is nil or returns [errors.ErrUnsupported], Peek pulls
	// the image instead.
	LookUp func(ctx context.Context, q registries.Query) (registries.Target, error)
	Log    *slog.Logger
}

// A Pinner pins the images of workloads.
type Pinner struct {
	cfg       Config
	known     chan struct{} // closed by the first Set
	created   notify.Signal
	restarted notify.Signal
	unpinned  notify.Signal // wakes Run when a pod may lack pins

	mu struct {
		sync.Mutex
		workloads map[health.Object]Workload // nil before the first Set; its values are immutable
		retained  []Digests
		adopting  map[types.UID]Digests // the pins that Run is writing
	}
}

// New returns a Pinner. If it is enabled, the creation of workloads' pods and the garbage collection of
// images wait for the first Set.
func New(cfg Config) *Pinner {
	p := &Pinner{cfg: cfg, known: make(chan struct{}), created: notify.NewSignal(), restarted: notify.NewSignal(), unpinned: notify.NewSignal()}
	p.mu.adopting = map[types.UID]Digests{}
	return p
}

// Enabled reports whether the node pins images.
func (p *Pinner) Enabled() bool { return p.cfg.Enabled }

// Created fires when a pod is created for a workload that has pins.
func (p *Pinner) Created() <-chan struct{} { return p.created }

// Restarted fires when a pod is created for a "kubectl rollout restart" that Set has not reported.
func (p *Pinner) Restarted() <-chan struct{} { return p.restarted }

// Set replaces the pins for all pods that are created from now on. An image without an entry is pulled
// by its policy. The images of both arguments are exempt from garbage collection. The caller must not
// modify them afterwards. Set never blocks.
func (p *Pinner) Set(workloads map[health.Object]Workload, retained []Digests) {
	if !p.cfg.Enabled {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.mu.workloads == nil {
		close(p.known)
	}
	if !maps.EqualFunc(p.mu.workloads, workloads, Workload.equal) {
		p.unpinned.Notify()
	}
	p.mu.workloads = maps.Collect(maps.All(workloads)) // never nil
	p.mu.retained = retained
}

// Retained returns the names of the images that garbage collection must retain, and whether they are
// known yet.
func (p *Pinner) Retained() (names []string, known bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, w := range p.mu.workloads {
		names = append(names, imagepin.Names(w.Digests)...)
	}
	for _, digests := range p.mu.retained {
		names = append(names, imagepin.Names(digests)...)
	}
	return names, p.mu.workloads != nil || !p.cfg.Enabled
}

func (p *Pinner) workload(key health.Object) (Workload, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w, ok := p.mu.workloads[key]
	return w, ok
}

// digestOf returns the digest that pins image to a local image. A local image gains a digest whenever its
// index is rebuilt for another architecture. A digest from Set is preferred, so that this is no change.
func (p *Pinner) digestOf(image string, local *runtimeapi.Image) string {
	digests := imagepin.Digests(image, local)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, digest := range digests {
		for _, w := range p.mu.workloads {
			if w.Digests[image] == digest {
				return digest
			}
		}
	}
	for _, retained := range p.mu.retained {
		if slices.Contains(digests, retained[image]) {
			return retained[image]
		}
	}
	return digests[0]
}
