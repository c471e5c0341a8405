package control

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/distribution/reference"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
)

// A Download is an image that the node is pulling.
type Download struct {
	Image string `json:"image"`
	// Applications are those that wait for the image.
	Applications []string  `json:"applications,omitempty"`
	Started      time.Time `json:"started"`
	// Bytes includes what earlier attempts have received. Bytes and TotalBytes omit the layers that the node
	// already had, and are 0 until the registry has sent the manifest.
	Bytes      int64 `json:"bytes"`
	TotalBytes int64 `json:"totalBytes"`
	// BytesPerSecond is 0 while no bytes arrive.
	BytesPerSecond int64 `json:"bytesPerSecond"`
}

// IsOf reports whether the download is that of a reference, however it is spelt. A digest overrides a tag.
func (d Download) IsOf(image string) bool {
	own, errOwn := reference.ParseDockerRef(d.Image)
	other, errOther := reference.ParseDockerRef(image)
	return errOwn == nil && errOther == nil && own.String() == other.String()
}

// Blocks reports whether a pod has a container that is yet to start, and needs the download's image.
func (d Download) Blocks(pod *v1.Pod) bool {
	isWaiting := func(s v1.ContainerStatus) bool { return s.State.Waiting != nil }
	isStarting := pod.Status.Phase == v1.PodPending || slices.ContainsFunc(pod.Status.ContainerStatuses, isWaiting)
	return isStarting && d.isFor(pod)
}

// isFor reports whether the download is that of one of a pod's images.
func (d Download) isFor(pod *v1.Pod) bool {
	pins := imagepin.Of(pod)
	return slices.ContainsFunc(criconfig.Images(pod), func(image string) bool {
		if pin := pins[image]; pin != "" {
			image = imagepin.Reference(image, pin)
		}
		return d.IsOf(image)
	})
}

// Downloads are the downloads of a node, the oldest first.
type Downloads []Download

// For returns the downloads that one of the named applications waits for.
func (ds Downloads) For(names ...string) Downloads {
	var found Downloads
	for _, d := range ds {
		if slices.ContainsFunc(d.Applications, func(name string) bool { return slices.Contains(names, name) }) {
			found = append(found, d)
		}
	}
	return found
}

// Arriving reports whether bytes arrive for any of the downloads.
func (ds Downloads) Arriving() bool {
	return slices.ContainsFunc(ds, func(d Download) bool { return d.BytesPerSecond > 0 })
}

// Delay reports whether a pod waits for a download while bytes arrive. No deadline of the pod runs meanwhile.
// The bytes may be those of another download, because images share layers and the network.
func (ds Downloads) Delay(pod *v1.Pod) bool {
	return ds.Arriving() && slices.ContainsFunc(ds, func(d Download) bool { return d.isFor(pod) })
}

// Downloads returns the node's downloads. Unlike a report, it costs the node next to nothing.
func (c *Client) Downloads(ctx context.Context) (Downloads, error) {
	body, err := c.do(ctx, http.MethodGet, "/downloads")
	if err != nil {
		return nil, err
	}
	defer body.Close()

	var downloads Downloads
	if err := json.NewDecoder(body).Decode(&downloads); err != nil {
		return nil, fmt.Errorf("read the node's downloads: %w", err)
	}
	return downloads, nil
}

func (s *Server) downloads(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(s.cfg.Downloads()) // fails only if the client has disconnected
}

// PruneDownloads removes the layers of the interrupted downloads, and returns their size in bytes. It leaves the
// downloads in progress alone. A dry run removes nothing.
func (c *Client) PruneDownloads(ctx context.Context, dryRun bool) (bytes int64, err error) {
	body, err := c.do(ctx, http.MethodPost, "/downloads/prune?dryRun="+strconv.FormatBool(dryRun))
	if err != nil {
		return 0, err
	}
	defer body.Close()

	if err := json.NewDecoder(body).Decode(&bytes); err != nil {
		return 0, fmt.Errorf("read the node's response: %w", err)
	}
	return bytes, nil
}

func (s *Server) pruneDownloads(w http.ResponseWriter, r *http.Request) {
	bytes, err := s.cfg.PruneDownloads(r.Context(), r.FormValue("dryRun") == "true")
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	_ = json.NewEncoder(w).Encode(bytes) // fails only if the client has disconnected
}
