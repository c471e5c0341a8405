package runtimehost

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// By itself, containerd gives each pull a lease that ends with the pull, and then collects the manifests and the
// partial layers. With a lease from the caller they remain. The next pull then requests only the rest of each
// layer, and no manifest, which is the request that Docker Hub counts. The lease also lists what its pull writes,
// which shows the progress, because the CRI does not.

const (
	// measurePeriod is how often a pull is measured. Most pulls only find that a tag has not moved, and end sooner.
	measurePeriod = 2 * time.Second
	// resumeDelay is the time between an interruption and the next attempt of the same pull.
	resumeDelay = 2 * time.Second
)

// A Download is a pull in progress.
type Download struct {
	// Image is the reference that was requested.
	Image   string
	Started time.Time
	// Bytes includes what earlier attempts have received. Bytes and TotalBytes omit the layers that the node
	// already had, and are 0 until the registry has sent the manifest.
	Bytes, TotalBytes int64
	// BytesPerSecond is 0 while no bytes arrive.
	BytesPerSecond int64
}

// A pull is a call of PullImage in progress.
type pull struct {
	image, lease string
	started      time.Time

	// pulls.mu guards the fields below.
	progress progress
	// unfinished is the number of incomplete blobs at the last sample.
	unfinished int
}

// pulls are the pulls in progress. The zero value is ready for use.
type pulls struct {
	// leases is held while a pull creates its lease, and while the leases of no pull are deleted.
	leases sync.Mutex

	mu      sync.Mutex // guards the fields below
	active  []*pull
	traffic traffic
}

func (ps *pulls) add(p *pull) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.active = append(ps.active, p)
}

func (ps *pulls) remove(p *pull) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.active = slices.DeleteFunc(ps.active, func(other *pull) bool { return other == p })
	if len(ps.active) == 0 {
		ps.traffic = traffic{}
	}
}

// isOldest reports whether no pull in progress has begun before p.
func (ps *pulls) isOldest(p *pull) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return slices.Index(ps.active, p) == 0
}

// unused returns those of some leases that no pull uses.
func (ps *pulls) unused(leases []string) []string {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(leases), func(id string) bool {
		return slices.ContainsFunc(ps.active, func(p *pull) bool { return p.lease == id })
	})
}

// release deletes those of some leases that no pull uses, and reports whether there were any.
func (ps *pulls) release(ctx context.Context, store contentStore, leases ...string) (released bool, err error) {
	ps.leases.Lock()
	defer ps.leases.Unlock()

	unused := ps.unused(leases)
	var errs []error
	for _, id := range unused {
		errs = append(errs, store.deleteLease(ctx, id))
	}
	return len(unused) > 0, errors.Join(errs...)
}

// Downloads returns the pulls that have lasted for more than a moment, the oldest first. It never blocks.
func (h *Host) Downloads() []Download {
	h.pulls.mu.Lock()
	defer h.pulls.mu.Unlock()

	now := time.Now()
	var downloads []Download
	var shares []share
	for _, p := range h.pulls.active {
		if last, isMeasured := p.progress.last(); isMeasured {
			downloads = append(downloads, Download{Image: p.image, Started: p.started, Bytes: last.bytes, TotalBytes: p.progress.total})
			shares = append(shares, share{rate: p.progress.rate(now), unfinished: p.unfinished})
		}
	}
	for i, rate := range divideTraffic(h.pulls.traffic.rate(now), shares) {
		downloads[i].BytesPerSecond = rate
	}
	return downloads
}

// trackPull is the interceptor that makes a pull resumable, and measures it.
func (h *Host) trackPull(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	request, ok := req.(*runtimeapi.PullImageRequest)
	if !ok {
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	own, err := h.connect() // calls on conn would count as the kubelet's
	if err != nil {
		return err
	}
	defer func() { _ = own.Close() }() // fails only if it is closed
	store := contentStore{own}

	p, err := h.beginPull(ctx, store, request.GetImage().GetImage())
	if err != nil {
		// The pull will most likely fail too, with an error that says more.
		h.cfg.Log.Debug("cannot make a pull resumable", "image", request.GetImage().GetImage(), "err", err)
		return invoke(ctx, method, req, reply, conn, opts...)
	}

	measuring, stopMeasuring := context.WithCancel(ctx)
	var work sync.WaitGroup
	work.Go(func() { h.measurePull(measuring, store, p) })
	leased := metadata.AppendToOutgoingContext(ctx, "containerd-lease", p.lease)
	attempt := func() error {
		err := invoke(leased, method, req, reply, conn, opts...)
		if !isRangeRejected(err) || !h.discardPartialLayers(ctx, store, p) {
			return err
		}
		return invoke(leased, method, req, reply, conn, opts...)
	}
	written := func() (int64, error) {
		ctx, cancel := context.WithTimeout(ctx, h.hungLimit)
		defer cancel()
		blobs, err := store.measure(ctx, p.lease)
		return blobs.written, err
	}
	err = resume(ctx, attempt, written, h.cfg.Log.With("image", p.image))
	stopMeasuring()
	work.Wait()

	if err := h.endPull(context.WithoutCancel(ctx), store, p, err); err != nil {
		h.cfg.Log.Warn("cannot clean up after a pull", "image", p.image, "err", err)
	}
	return err
}

// resume repeats the attempts at a pull for as long as each gains bytes, and returns the result of the last.
// containerd gives up at the first connection that is reset, which is common in a long download. written
// returns the bytes that the pull has stored so far.
func resume(ctx context.Context, attempt func() error, written func() (int64, error), log *slog.Logger) error {
	before, err := written()
	if err != nil {
		return attempt()
	}

	for {
		pullErr := attempt()
		if pullErr == nil || !mayResume(pullErr) {
			return pullErr
		}
		after, err := written()
		if err != nil || after <= before {
			return pullErr
		}
		before = after

		log.Warn("a pull was interrupted; resuming it", "bytes", after, "err", pullErr)
		if !retry.Sleep(ctx, resumeDelay) {
			return pullErr
		}
	}
}

// mayResume reports whether an immediate attempt could continue after an error.
func mayResume(pullErr error) bool {
	isRateLimit := strings.Contains(pullErr.Error(), "429 Too Many Requests")
	return !isRateLimit && !isDiskFull(pullErr) && !failedCommit.MatchString(pullErr.Error())
}

// isRangeRejected reports whether the registry cannot send the rest of a layer. Every later attempt to resume that
// layer would fail alike.
func isRangeRejected(pullErr error) bool {
	return pullErr != nil && strings.Contains(pullErr.Error(), ": 416 ")
}

// discardPartialLayers makes the next attempt of a pull begin its incomplete layers again, and reports whether it
// has succeeded. Releasing the lease would not be enough, because containerd collects garbage later.
func (h *Host) discardPartialLayers(ctx context.Context, store contentStore, p *pull) bool {
	ctx, cancel := context.WithTimeout(ctx, h.hungLimit)
	defer cancel()
	err := store.abortIngests(ctx, p.lease, func(string) bool { return true })
	if err != nil {
		h.cfg.Log.Warn("cannot discard the layers that the registry does not resume", "image", p.image, "err", err)
	}
	return err == nil
}

func isDiskFull(pullErr error) bool {
	return strings.Contains(pullErr.Error(), "no space left on device")
}

func (h *Host) beginPull(ctx context.Context, store contentStore, image string) (*pull, error) {
	h.pulls.leases.Lock()
	defer h.pulls.leases.Unlock()
	ctx, cancel := context.WithTimeout(ctx, h.hungLimit)
	defer cancel()

	now := time.Now()
	lease, expires := pullLease(image, now)
	if err := store.createLease(ctx, lease, expires); err != nil {
		return nil, err
	}
	p := &pull{image: image, lease: lease, started: now}
	h.pulls.add(p)
	return p, nil
}

func (h *Host) measurePull(ctx context.Context, store contentStore, p *pull) {
	for retry.Sleep(ctx, measurePeriod) {
		if h.pulls.isOldest(p) { // All pulls share the measurement.
			h.measureTraffic()
		}
		blobs, err := store.measure(ctx, p.lease)
		if err != nil {
			h.cfg.Log.Debug("cannot measure a pull", "image", p.image, "err", err)
			continue
		}
		if blobs.written == 0 {
			blobs = leasedBlobs{} // Only the manifest is known, which may wait for a connection.
		}
		h.pulls.mu.Lock()
		p.progress.record(time.Now(), blobs.written, blobs.total)
		p.unfinished = blobs.unfinished
		h.pulls.mu.Unlock()
	}
}

func (h *Host) measureTraffic() {
	received, err := receivedBytes(int(h.containerdPID.Load()))
	if err != nil {
		h.cfg.Log.Debug("cannot measure the connections to registries", "err", err)
		return
	}
	h.pulls.mu.Lock()
	defer h.pulls.mu.Unlock()
	h.pulls.traffic.update(time.Now(), received)
}

// failedCommit matches containerd's error for a blob that does not have its digest, as after a power cut.
var failedCommit = regexp.MustCompile(`failed commit on ref "([^"]+)"`)

// endPull retains what a failed pull has written, unless that would harm the next pull or the node.
func (h *Host) endPull(ctx context.Context, store contentStore, p *pull, pullErr error) error {
	h.pulls.remove(p)
	ctx, cancel := context.WithTimeout(ctx, h.hungLimit)
	defer cancel()

	if pullErr == nil || isDiskFull(pullErr) {
		yesterday, _ := pullLease(p.image, p.started.Add(-day))
		_, err := h.pulls.release(ctx, store, p.lease, yesterday)
		return err
	}
	if match := failedCommit.FindStringSubmatch(pullErr.Error()); match != nil {
		// The error may quote the registry, which could name the ingest of another pull.
		return store.abortIngests(ctx, p.lease, func(ref string) bool { return ref == match[1] })
	}
	return nil
}

const (
	// rateWindow is the shortest time over which a rate is averaged.
	rateWindow = 10 * time.Second
	// stallTime is how long a download may not grow before its rate is 0. containerd writes each layer in
	// steps of 1 MiB, so a slow download grows only now and then.
	stallTime = 2 * time.Minute
)

// progress is the recent history of a download. The zero value has no sample.
type progress struct {
	total int64
	// samples has an entry for each change of the bytes, the oldest first. Only the first is more than
	// rateWindow older than the last.
	samples []sample
}

type sample struct {
	at    time.Time
	bytes int64
}

func (p *progress) last() (sample, bool) {
	if len(p.samples) == 0 {
		return sample{}, false
	}
	return p.samples[len(p.samples)-1], true
}

func (p *progress) record(now time.Time, bytes, total int64) {
	switch last, _ := p.last(); {
	case len(p.samples) == 0, total != p.total, bytes < last.bytes:
		// A blob that has joined the lease may come from an earlier attempt, so its bytes have not just arrived.
		p.samples = []sample{{now, bytes}}
	case bytes > last.bytes:
		p.samples = append(p.samples, sample{now, bytes})
	}
	p.total = total

	for len(p.samples) > 2 && p.samples[len(p.samples)-1].at.Sub(p.samples[1].at) >= rateWindow {
		p.samples = p.samples[1:]
	}
}

// rate returns the bytes per second since the first sample.
func (p *progress) rate(now time.Time) int64 {
	last, _ := p.last()
	if len(p.samples) < 2 || now.Sub(last.at) > stallTime {
		return 0
	}
	first := p.samples[0]
	return int64(math.Ceil(float64(last.bytes-first.bytes) / now.Sub(first.at).Seconds()))
}
