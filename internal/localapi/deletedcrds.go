package localapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	apiextensionsinformers "k8s.io/apiextensions-apiserver/pkg/client/informers/externalversions/apiextensions/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/component-base/metrics/legacyregistry"
)

// forgetDelay is how long after the deletion of a CustomResourceDefinition its metrics are removed. Its
// last requests and watches have ended by then. Otherwise they would add the metrics again.
const forgetDelay = time.Minute

// forgetDeletedCRDs removes the metric series of deleted custom resources until ctx is done.
// Upstream retains about a thousand for each, for as long as the process runs.
func forgetDeletedCRDs(ctx context.Context, definitions apiextensionsinformers.CustomResourceDefinitionInformer, log *slog.Logger) {
	deleted := workqueue.NewTypedDelayingQueue[string]()
	context.AfterFunc(ctx, deleted.ShutDown)
	_, err := definitions.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{DeleteFunc: func(obj any) {
		if name, err := cache.DeletionHandlingObjectToName(obj); err == nil {
			deleted.AddAfter(name.Name, forgetDelay)
		}
	}})
	if err != nil {
		return // the informer has stopped with the server
	}

	for {
		name, stopped := deleted.Get()
		if stopped {
			return
		}
		if _, err := definitions.Lister().Get(name); err != nil {
			// A definition is named RESOURCE.GROUP.
			if err := deleteSeries(legacyregistry.DefaultGatherer, legacyregistry.Registerer(), schema.ParseGroupResource(name)); err != nil {
				log.Warn("cannot remove the metrics of a deleted custom resource", "resource", name, "err", err)
			}
		}
		deleted.Done(name)
	}
}

// deleteSeries deletes every series that is labelled with the resource.
func deleteSeries(gatherer prometheus.Gatherer, registerer prometheus.Registerer, resource schema.GroupResource) error {
	families, err := gatherer.Gather()
	if err != nil {
		return fmt.Errorf("gather metrics: %w", err)
	}
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			if match := labelsOf(resource, metric); match != nil {
				if vector := vectorOf(registerer, family); vector != nil {
					vector.DeletePartialMatch(match)
				}
				break
			}
		}
	}
	return nil
}

// labelsOf returns the labels by which a series refers to the resource, or nil if it does not.
func labelsOf(resource schema.GroupResource, metric *dto.Metric) prometheus.Labels {
	var hasGroup, hasResource bool
	for _, label := range metric.GetLabel() {
		if label.GetValue() == resource.String() {
			return prometheus.Labels{label.GetName(): label.GetValue()}
		}
		if label.GetName() == "group" && label.GetValue() == resource.Group {
			hasGroup = true
		}
		if label.GetName() == "resource" && label.GetValue() == resource.Resource {
			hasResource = true
		}
	}
	if hasGroup && hasResource {
		return prometheus.Labels{"group": resource.Group, "resource": resource.Resource}
	}
	return nil
}

// A metricVector is a metric with labels.
type metricVector interface {
	DeletePartialMatch(labels prometheus.Labels) int
}

// vectorOf returns the registered vector of a family, or nil. Upstream does not export its vectors,
// but a registry returns the existing collector when an equal collector is registered.
func vectorOf(registerer prometheus.Registerer, family *dto.MetricFamily) metricVector {
	var names []string
	for _, label := range family.GetMetric()[0].GetLabel() {
		names = append(names, label.GetName())
	}
	twin := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: family.GetName(), Help: family.GetHelp()}, names)
	err := registerer.Register(twin)
	if err == nil {
		registerer.Unregister(twin)
	}
	existing, _ := errors.AsType[prometheus.AlreadyRegisteredError](err)
	vector, _ := existing.ExistingCollector.(metricVector)
	return vector
}
