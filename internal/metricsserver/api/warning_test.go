package api

import (
	"net/http"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

func TestIncompleteListHasAWarning(t *testing.T) {
	r := newRig(false)
	r.addNode("healthy", nil, store.Usage{}, nil, &store.Disk{Received: time.Now()})
	r.addPod("blog", "web", "healthy", nil)
	for _, status := range []v1alpha1.ScrapeStatus{
		{Name: "down", State: v1alpha1.Failing, Failure: &v1alpha1.Failure{Reason: v1alpha1.Unreachable, Message: "private"}},
		{Name: "hung", State: v1alpha1.OK, DiskFailure: &v1alpha1.Failure{Reason: v1alpha1.Timeout, Message: "private"}},
		{Name: "skipped", State: v1alpha1.Skipped},
		{Name: "slow-1", State: v1alpha1.OK},
		{Name: "slow-2", State: v1alpha1.OK},
	} {
		r.addNode(status.Name, nil, store.Usage{}, nil, nil)
		r.Store.Put(store.Record{Status: status})
		r.addPod("shop", "on-"+status.Name, status.Name, map[string]string{"on": status.Name})
	}

	const (
		hung = "node hung (Timeout)"
		all  = "node down (Unreachable), " + hung + ", node slow-1 (no response yet) and 1 more"
	)
	for path, want := range map[string]string{
		"/volumemetrics": all,
		"/volumemetrics?fieldSelector=metadata.name%3Ddata": all,
		"/volumemetrics?fieldSelector=spec.nodeName%3Dhung": hung,
		"/namespaces/blog/volumemetrics":                    "",
		"/podstoragemetrics?labelSelector=on%3Dhung":        hung,
		"/podusages": "",
		"/podusages?details=true&names=shop/on-hung": hung,
		"/nodeusages?details=true":                   all,
		"/nodeusages?details=true&names=healthy":     "",
	} {
		if want != "" {
			want = `299 - "the list is incomplete: it lacks the Summary of ` + want + "; see `holdfast metrics status`\""
		}
		w := r.do(newRequest(t, http.MethodGet, extended+path, ""))
		if got := w.Header().Get("Warning"); w.Code != http.StatusOK || got != want {
			t.Errorf("%s: got %d with the warning %q, want %q", path, w.Code, got, want)
		}
	}
}
