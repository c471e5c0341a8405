package api

import (
	"net/http"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

func TestIncompleteListHasAWarning(t *testing.T) {
	r := newRig(false)
	claim := inventory.PartialVolume{Claim: &struct{}{}}
	r.addNode("healthy", nil, store.Usage{}, nil, &store.Disk{Received: time.Now()})
	r.addPod("blog", "web", "healthy", nil, claim)
	r.addPod("stateless", "web", "hung", nil)
	for _, status := range []v1alpha1.ScrapeStatus{
		{Name: "down", State: v1alpha1.Failing, Failure: &v1alpha1.Failure{Reason: v1alpha1.Unreachable, Message: "private"}},
		{Name: "hung", State: v1alpha1.OK, DiskFailure: &v1alpha1.Failure{Reason: v1alpha1.Timeout, Message: "private"}},
		{Name: "skipped", State: v1alpha1.Skipped},
		{Name: "slow-1", State: v1alpha1.OK},
		{Name: "slow-2", State: v1alpha1.OK},
	} {
		r.addNode(status.Name, nil, store.Usage{}, nil, nil)
		r.Store.Put(store.Record{Status: status})
		r.addPod("shop", "on-"+status.Name, status.Name, map[string]string{"on": status.Name}, claim)
	}

	const (
		hung = "node hung (Timeout)"
		all  = "node down (Unreachable), " + hung + ", node slow-1 (no response yet), node slow-2 (no response yet)"
	)
	for path, want := range map[string]string{
		"/volumemetrics": all,
		"/volumemetrics?fieldSelector=metadata.name%3Ddata": all,
		"/volumemetrics?fieldSelector=spec.nodeName%3Dhung": hung,
		"/namespaces/blog/volumemetrics":                    "",
		"/podstoragemetrics?labelSelector=on%3Dhung":        hung,
		"/namespaces/stateless/volumemetrics":               "",
		"/namespaces/stateless/podstoragemetrics":           hung,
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

func TestListExplainsOutage(t *testing.T) {
	r := newRig(false)
	set := func(node string, state v1alpha1.ScrapeState) {
		r.Nodes.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node}})
		failure := &v1alpha1.Failure{Reason: v1alpha1.UnknownCA, Message: "private", Remedy: "trust it"}
		r.Store.Put(store.Record{Status: v1alpha1.ScrapeStatus{Name: node, State: state, Failure: failure}})
	}
	set("new", v1alpha1.Waiting)
	r.get(t, v1+"/nodes", "")

	set("old", v1alpha1.Failing)
	for path, want := range map[string]string{
		"/nodes":                "no node has metrics: node old cannot be scraped (UnknownCA): private; trust it",
		"/namespaces/shop/pods": "no node has metrics: node old is not being scraped (UnknownCA); see `holdfast metrics status`",
	} {
		w := r.do(newRequest(t, http.MethodGet, v1+path, ""))
		if got := decode[metav1.Status](t, w.Body.Bytes()).Message; w.Code != http.StatusServiceUnavailable || got != want {
			t.Errorf("%s: got %d %q, want %q", path, w.Code, got, want)
		}
	}
	for _, path := range []string{v1, v1 + "beta1/nodescrapes", extended + "/nodescrapes"} {
		r.get(t, path, "")
	}

	r.addNode("healthy", nil, store.Usage{Window: time.Second}, nil, nil)
	r.get(t, v1+"/nodes", "")
}
