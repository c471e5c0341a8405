package inspect

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/apps"
	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/network/portregistry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// predict returns the edits that the running node would hold if a proposal replaced applied. others are
// the applied documents that stay as they are. predict does not render charts.
func predict(ctx context.Context, in *instance.Instance, settings nodeconfig.Config, p proposal, applied, others []manifest.Document) ([]apps.Prediction, error) {
	api, err := in.AdminConfig()
	if err != nil {
		return nil, err
	}
	api.Timeout = time.Minute
	api.Wrap(func(next http.RoundTripper) http.RoundTripper { return &responseCache{next: next} })
	client, err := kubernetes.NewForConfig(api)
	if err != nil {
		return nil, err
	}
	log := slog.New(slog.DiscardHandler)
	objects, err := applier.New(applier.Config{API: api, Log: log})
	if err != nil {
		return nil, err
	}
	ports := portregistry.New(portregistry.Config{File: in.HostPortsState(), Client: client, Log: log})
	checks := preflight.Config{
		Instance: in,
		Settings: settings,
		Cluster:  &rollout.Cluster{Client: client, PortConflicts: ports.Conflicts, NoLoadBalancer: !settings.Network.ServesLoadBalancers()},
		Disks:    settings.Gate(in),
		DryRun:   objects.DryRun,
		DryRunPod: func(ctx context.Context, _ string, pod *v1.Pod) (*v1.Pod, error) {
			return client.CoreV1().Pods(pod.Namespace).Create(ctx, pod, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		},
	}
	if checks.Snapshot, err = checks.Cluster.Snapshot(ctx); err != nil {
		return nil, err
	}
	records, err := apps.SavedRecords(in.Path("state"), apikinds.NewParser())
	if err != nil {
		return nil, err
	}
	return apps.Predict(ctx, checks, records, applied, p.onNode(), others, p.after.Roots...)
}

// A responseCache is a transport that sends each GET request once, because the checks of every application list the
// same objects. It must not be used for watches.
type responseCache struct {
	next  http.RoundTripper
	known sync.Map // of cachedResponse, by URL and accepted types
}

type cachedResponse struct {
	header http.Header
	body   []byte
}

func (c *responseCache) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodGet {
		return c.next.RoundTrip(r)
	}
	key := r.URL.String() + " " + r.Header.Get("Accept")
	known, ok := c.known.Load(key)
	if !ok {
		response, err := c.next.RoundTrip(r)
		if err != nil || response.StatusCode != http.StatusOK {
			return response, err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err != nil {
			return nil, err
		}
		known = cachedResponse{response.Header, body}
		c.known.Store(key, known)
	}
	cached := known.(cachedResponse)
	return &http.Response{StatusCode: http.StatusOK, Header: cached.header.Clone(), Body: io.NopCloser(bytes.NewReader(cached.body)), Request: r}, nil
}

// splitReplaced splits the applied documents into those that docs replace, and the others. docs replace the
// documents of the same objects and, unless place is empty, all documents in that directory of the node.
func splitReplaced(applied, docs []manifest.Document, place string) (replaced, others []manifest.Document) {
	for _, d := range applied {
		_, isDefined := rollout.Find(docs, d.Key)
		if _, isInside := cutDir(d.File, place); isDefined || (place != "" && isInside) {
			replaced = append(replaced, d)
		} else {
			others = append(others, d)
		}
	}
	return replaced, others
}

// noteHeld marks the changes that would not happen, because their application is held.
func noteHeld(changes []manifestdiff.Change, held []manifest.Key) {
	for i := range changes {
		c := &changes[i]
		changesObject := c.Action == manifestdiff.Add || c.Action == manifestdiff.Update || c.Action == manifestdiff.Remove
		if changesObject && slices.ContainsFunc(held, func(key manifest.Key) bool { return key.String() == c.Object }) {
			// ErasesData remains: the change happens as soon as the cause is removed.
			effect := "not applied while its application is held"
			if c.Effect != "" {
				effect += "; after that, " + c.Effect
			}
			c.Effect = effect
		}
	}
}

// noteRename marks the application that a prediction takes as a rename. It finds the application by an object.
func noteRename(groups []control.Group, p apps.Prediction) {
	for i, group := range groups {
		if p.RenameOf != "" && slices.Contains(group.Objects, p.Objects[0].String()) {
			groups[i].RenameOf = p.RenameOf
		}
	}
}
