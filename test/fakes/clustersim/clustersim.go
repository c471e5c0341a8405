// Package clustersim simulates the read side of an API server with Holdfast's metrics server, at
// sizes that no test host can run. It has no selectors, and a watch only ever asks for a new list.
package clustersim

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// An API is an http.Handler that responds by the last element of a path, such as "pods". It is safe
// for concurrent use.
type API struct {
	mu        sync.Mutex
	responses map[string]any
	changed   chan struct{} // closed and replaced by Set
}

// New returns the API of an empty cluster without a metrics server.
func New() *API {
	return &API{changed: make(chan struct{}), responses: map[string]any{
		"version": version.Info{}, "nodes": &v1.NodeList{}, "pods": &v1.PodList{}, "events": &v1.EventList{}, "services": &v1.ServiceList{},
		"persistentvolumes": &v1.PersistentVolumeList{}, "persistentvolumeclaims": &v1.PersistentVolumeClaimList{},
		"replicationcontrollers": &v1.ReplicationControllerList{}, "endpointslices": &discoveryv1.EndpointSliceList{},
		"deployments": &appsv1.DeploymentList{}, "replicasets": &appsv1.ReplicaSetList{}, "statefulsets": &appsv1.StatefulSetList{},
		"daemonsets": &appsv1.DaemonSetList{}, "jobs": &batchv1.JobList{}, "cronjobs": &batchv1.CronJobList{},
		"horizontalpodautoscalers": &autoscalingv2.HorizontalPodAutoscalerList{}, "ingresses": &networkingv1.IngressList{},
	}}
}

// Set sets a response: an API list, a *StatusError, an http.HandlerFunc, or anything else to be sent
// as JSON.
func (a *API) Set(name string, response any) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.responses[name] = response
	close(a.changed)
	a.changed = make(chan struct{})
}

func (a *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := path.Base(r.URL.Path)
	a.mu.Lock()
	response, changed := a.responses[name], a.changed
	a.mu.Unlock()
	if response == nil {
		response = apierrors.NewNotFound(schema.GroupResource{}, name)
	} else if r.URL.Query().Has("sendInitialEvents") {
		response = apierrors.NewBadRequest("streaming lists are not simulated")
	}
	w.Header().Set("Content-Type", runtime.ContentTypeJSON)
	// Writes fail only if the client has disconnected.
	switch response := response.(type) {
	case http.HandlerFunc:
		response(w, r)
	case *apierrors.StatusError:
		w.WriteHeader(int(response.ErrStatus.Code))
		_, _ = w.Write(encode(&response.ErrStatus))
	case runtime.Object:
		if !r.URL.Query().Has("watch") {
			_, _ = w.Write(encode(response))
			return
		}
		_ = http.NewResponseController(w).Flush()
		select {
		case <-changed:
			fmt.Fprintf(w, `{"type":"ERROR","object":%s}`, encode(&apierrors.NewResourceExpired("changed").ErrStatus))
		case <-r.Context().Done():
		}
	default:
		_ = json.NewEncoder(w).Encode(response)
	}
}

func encode(object runtime.Object) []byte {
	codec := scheme.Codecs.LegacyCodec(v1.SchemeGroupVersion, appsv1.SchemeGroupVersion, batchv1.SchemeGroupVersion, discoveryv1.SchemeGroupVersion,
		autoscalingv2.SchemeGroupVersion, networkingv1.SchemeGroupVersion)
	return []byte(runtime.EncodeOrDie(codec, object.DeepCopyObject())) // encoding writes to the object
}

// serveUsages serves a list with the parameters that select and sort it. stats returns an item's
// name, its usage, and where its history goes.
func serveUsages[T any](items []T, stats func(*T) (string, *v1alpha1.Usage, **v1alpha1.History)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		names := strings.Split(query.Get(v1alpha1.ParamNames), ",")
		var selected []T
		for i := range items {
			if name, _, _ := stats(&items[i]); !query.Has(v1alpha1.ParamNames) || slices.Contains(names, name) {
				selected = append(selected, items[i])
			}
		}
		if key := query.Get(v1alpha1.ParamSortBy); key != "" {
			slices.SortStableFunc(selected, func(a, b T) int {
				_, ofA, _ := stats(&a)
				_, ofB, _ := stats(&b)
				if key == "cpu" {
					return cmp.Compare(ofB.CPU, ofA.CPU)
				}
				return cmp.Compare(ofB.Memory, ofA.Memory)
			})
		}
		if top, err := strconv.Atoi(query.Get(v1alpha1.ParamTop)); err == nil {
			selected = selected[:min(top, len(selected))]
		}
		for i := range selected {
			if _, usage, into := stats(&selected[i]); query.Has(v1alpha1.ParamSeries) {
				*into = history(usage)
			}
		}
		_ = json.NewEncoder(w).Encode(v1alpha1.List[T]{Items: selected}) // fails only if the client has disconnected
	}
}
