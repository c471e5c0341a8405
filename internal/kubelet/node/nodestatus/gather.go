package nodestatus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/slowcall"
)

const (
	// imagesPeriod is the maximum age of the image list, as upstream.
	imagesPeriod = 30 * time.Second
	// maxWait is how long a report waits for a call whose result a later report can add.
	maxWait = 2 * time.Second
	// maxResultAge is how long the result of a slow call is used. It exceeds the usual time between two reports.
	maxResultAge = 2 * time.Minute
)

// fillStatus computes the node's status and returns the event reasons of the conditions that changed.
// Values that cannot be determined are left unchanged.
func (r *Reporter) fillStatus(ctx context.Context, node *v1.Node) []string {
	r.mu.Lock()
	polled := r.mu.runtimeState
	r.mu.Unlock()
	f := facts{now: metav1.Now().Rfc3339Copy(), pressure: r.cfg.Pressure(), inUse: node.Status.VolumesInUse}
	if inUse, known := r.cfg.VolumesInUse(); known {
		f.inUse = inUse
	}
	capacity, info, errMachine := r.cfg.Machine.Machine()
	if errMachine != nil {
		errMachine = fmt.Errorf("read host info: %w", errMachine)
		info = node.Status.NodeInfo
	}
	f.capacity = capacity
	f.info = info
	f.info.ContainerRuntimeVersion = polled.version
	f.info.KubeletVersion = r.cfg.Version(ctx)
	f.handlers = polled.handlers
	f.features = polled.features
	f.deviceCapacity, f.deviceAllocatable, f.deviceRemoved = r.cfg.Devices()

	var errAddresses, errImages error
	f.addresses, errAddresses = r.findAddresses(ctx, node.Status.Addresses)
	f.images, errImages = r.listImages(ctx, node.Status.Images)
	f.notReady = r.notReady(errMachine)
	previousBootID := node.Status.NodeInfo.BootID
	rebooted := previousBootID != "" && previousBootID != f.info.BootID
	if rebooted && !r.rebootReported {
		r.rebootReported = true
		r.cfg.Events.Eventf(r.reference(), v1.EventTypeWarning, "Rebooted", "Node %s has been rebooted, boot id: %s", r.cfg.Node, f.info.BootID)
	}

	text := textOf(errors.Join(errMachine, errAddresses, errImages))
	if text != r.lastPartialErr && ctx.Err() == nil {
		r.lastPartialErr = text
		r.log.Warn("node status is incomplete", "err", cmp.Or(text, "recovered"))
	}
	return apply(&node.Status, r.cfg, f)
}

// listImages returns the images to report in place of have, or the previous list while the runtime is
// unavailable or slow.
func (r *Reporter) listImages(ctx context.Context, have []v1.ContainerImage) ([]v1.ContainerImage, error) {
	if r.imagesAt.IsZero() {
		r.images = have
	}
	if time.Since(r.imagesAt) < imagesPeriod || r.RuntimeErr() != nil {
		return r.images, nil
	}
	list, err := slowcall.Do(ctx, r.calls, "images", maxWait, r.cfg.Runtime.Images)
	if err != nil {
		return r.images, fmt.Errorf("get the runtime's images: %w", err)
	}
	r.images = largest(list, *r.cfg.MaxImages)
	r.imagesAt = time.Now()
	return r.images, nil
}

// findAddresses returns the addresses to report in place of have. It returns have if it cannot find any, or while
// DNS is slow: any other choice would move the node's address back and forth.
func (r *Reporter) findAddresses(ctx context.Context, have []v1.NodeAddress) ([]v1.NodeAddress, error) {
	timeout := maxWait
	if len(have) == 0 {
		timeout = r.cfg.CallTimeout
	}
	found, err := slowcall.Do(ctx, r.calls, fmt.Sprint("addresses in place of ", have), timeout, func(ctx context.Context) ([]v1.NodeAddress, error) {
		return r.cfg.Addresses.Find(ctx, have)
	})
	if err != nil {
		return have, fmt.Errorf("find the node's addresses: %w", err)
	}
	return found, nil
}

// describeHost publishes the Node that this host would register. Static pods need its addresses and resources
// before the API responds, because they may be what serves the API.
func (r *Reporter) describeHost(ctx context.Context) {
	node := r.withCurrentResources(r.newNode())
	if previous := r.LocalNode(); previous != nil {
		node.Status.Addresses = previous.Status.Addresses
	}
	node.Status.Addresses, _ = r.findAddresses(ctx, node.Status.Addresses) // the first report logs the error

	r.mu.Lock()
	defer r.mu.Unlock()
	node.Status.RuntimeHandlers = r.mu.runtimeState.handlers
	node.Status.NodeInfo.ContainerRuntimeVersion = r.mu.runtimeState.version
	r.mu.local = node
}
