package inventory

import (
	"maps"
	"slices"
	"sync"
	"unique"

	"google.golang.org/protobuf/encoding/protowire"
)

// Pods holds the pods of a cluster. The zero value is empty.
type Pods struct {
	mu         sync.Mutex // guards namespaces
	namespaces map[string]*sorted
}

// View returns pods grouped by namespace and sorted by name. An empty namespace or name matches
// any.
func (p *Pods) View(namespace, name string) [][]Object {
	p.mu.Lock()
	defer p.mu.Unlock()
	names := []string{namespace}
	if namespace == "" {
		names = slices.Sorted(maps.Keys(p.namespaces))
	}
	var view [][]Object
	for _, namespace := range names {
		if set := p.namespaces[namespace]; set != nil {
			if pods := set.view(name); len(pods) > 0 {
				view = append(view, pods)
			}
		}
	}
	return view
}

// Runs reports whether a pod is known, and bound to node.
func (p *Pods) Runs(node, namespace, name string) bool {
	if namespace == "" || name == "" {
		return false
	}
	view := p.View(namespace, name)
	return len(view) > 0 && view[0][0].Node.Value() == node
}

// Put adds or updates a pod.
func (p *Pods) Put(pod *PartialPod) {
	o := Object{Meta{pod.Metadata.Namespace, pod.Metadata.Name, NewLabels(pod.Metadata.Labels)}, unique.Make(pod.Spec.NodeName)}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.namespaces == nil {
		p.namespaces = map[string]*sorted{}
	}
	if set := p.namespaces[o.Namespace]; set != nil {
		o.Namespace = set.objects[0].Namespace // share the string
	} else {
		p.namespaces[o.Namespace] = &sorted{}
	}
	p.namespaces[o.Namespace].put(o)
}

// Delete removes a pod.
func (p *Pods) Delete(pod *PartialPod) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if set := p.namespaces[pod.Metadata.Namespace]; set != nil {
		if set.remove(pod.Metadata.Name); len(set.objects) == 0 {
			delete(p.namespaces, pod.Metadata.Namespace)
		}
	}
}

// BeginList announces that every pod is about to be Put.
func (p *Pods) BeginList() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, set := range p.namespaces {
		set.markStale()
	}
}

// EndList removes the pods that were not Put since BeginList.
func (p *Pods) EndList() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for namespace, set := range p.namespaces {
		if set.sweep(); len(set.objects) == 0 {
			delete(p.namespaces, namespace)
		}
	}
}

// A PartialPod decodes five fields of a Pod and skips the rest. PartialObjectMetadata would lack
// the node name and include the managed fields, which are most of a pod's size.
type PartialPod struct {
	Metadata struct {
		Namespace       string            `json:"namespace"`
		Name            string            `json:"name"`
		ResourceVersion string            `json:"resourceVersion"`
		Labels          map[string]string `json:"labels"`
	} `json:"metadata"`
	Spec struct {
		NodeName string `json:"nodeName"`
	} `json:"spec"`
}

// GetResourceVersion returns the pod's resource version.
func (p *PartialPod) GetResourceVersion() string { return p.Metadata.ResourceVersion }

// Unmarshal decodes the protobuf form of a Pod. The numbers are those of generated.proto in
// k8s.io/api/core/v1 and k8s.io/apimachinery/pkg/apis/meta/v1.
func (p *PartialPod) Unmarshal(data []byte) error {
	m := &p.Metadata
	m.Labels = map[string]string{}
	label := func(entry []byte) error {
		var key, value string
		err := message{1: text(&key), 2: text(&value)}.decode(entry)
		m.Labels[key] = value
		return err
	}
	return message{
		1: message{1: text(&m.Name), 3: text(&m.Namespace), 6: text(&m.ResourceVersion), 11: label}.decode,
		2: message{10: text(&p.Spec.NodeName)}.decode,
	}.decode(data)
}

// A message holds the decoders of a protobuf message's length-delimited fields, by field number.
type message []func([]byte) error

func (m message) decode(data []byte) error {
	for len(data) > 0 {
		number, kind, size := protowire.ConsumeField(data)
		if size < 0 {
			return protowire.ParseError(size)
		}
		if kind == protowire.BytesType && int(number) < len(m) && m[number] != nil {
			_, _, tagSize := protowire.ConsumeTag(data)
			value, _ := protowire.ConsumeBytes(data[tagSize:])
			if err := m[number](value); err != nil {
				return err
			}
		}
		data = data[size:]
	}
	return nil
}

func text(into *string) func([]byte) error {
	return func(value []byte) error {
		*into = string(value)
		return nil
	}
}
