package inventory

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A PartialPod decodes the fields of a Pod that the inventory needs, and skips the rest. Managed
// fields, environments and statuses are most of a pod's size. In BenchmarkPartialPod, the generated
// decoder takes about 7 times the CPU and 20 times the memory.
type PartialPod struct {
	Metadata struct {
		Namespace       string            `json:"namespace"`
		Name            string            `json:"name"`
		UID             string            `json:"uid"`
		ResourceVersion string            `json:"resourceVersion"`
		Labels          map[string]string `json:"labels"`
		Owners          []PartialOwner    `json:"ownerReferences"`
		Annotations     struct {
			InitialEventsEnd string `json:"k8s.io/initial-events-end"`
		} `json:"annotations"`
	} `json:"metadata"`
	Spec struct {
		NodeName       string             `json:"nodeName"`
		InitContainers []PartialContainer `json:"initContainers"`
		Containers     []PartialContainer `json:"containers"`
		Volumes        []PartialVolume    `json:"volumes"`
		Resources      Requirements       `json:"resources"`
		Overhead       Quantities         `json:"overhead"`
	} `json:"spec"`
	Status struct {
		Phase          corev1.PodPhase `json:"phase"`
		InitContainers []PartialStatus `json:"initContainerStatuses"`
		Containers     []PartialStatus `json:"containerStatuses"`
	} `json:"status"`
}

// A PartialOwner is part of an OwnerReference.
type PartialOwner struct {
	Kind       string `json:"kind"`
	Name       string `json:"name"`
	Controller bool   `json:"controller"`
}

// A PartialContainer is part of a Container.
type PartialContainer struct {
	Name          string                        `json:"name"`
	Resources     Requirements                  `json:"resources"`
	RestartPolicy corev1.ContainerRestartPolicy `json:"restartPolicy"`
}

// A PartialVolume is part of a Volume: the two sources that have a claim.
type PartialVolume struct {
	Claim     *struct{} `json:"persistentVolumeClaim"`
	Ephemeral *struct{} `json:"ephemeral"`
}

func (v PartialVolume) hasClaim() bool { return v.Claim != nil || v.Ephemeral != nil }

// A PartialStatus is part of a ContainerStatus.
type PartialStatus struct {
	Name  string `json:"name"`
	State struct {
		Waiting    *struct{} `json:"waiting"`
		Terminated *struct{} `json:"terminated"`
	} `json:"state"`
}

// stopped reports whether the status shows a container as waiting or terminated.
func (p *PartialPod) stopped(container string) bool {
	stopped := func(s PartialStatus) bool {
		return s.Name == container && (s.State.Waiting != nil || s.State.Terminated != nil)
	}
	return slices.ContainsFunc(p.Status.Containers, stopped) || slices.ContainsFunc(p.Status.InitContainers, stopped)
}

// Requirements are the fields of a ResourceRequirements that the inventory needs.
type Requirements struct {
	Limits   Quantities `json:"limits"`
	Requests Quantities `json:"requests"`
}

// Quantities are two entries of a ResourceList, unparsed.
type Quantities struct {
	CPU    string `json:"cpu"`
	Memory string `json:"memory"`
}

// GetResourceVersion returns the pod's resource version.
func (p *PartialPod) GetResourceVersion() string { return p.Metadata.ResourceVersion }

// GetAnnotations returns the one annotation that is decoded, with which a bookmark ends a streaming list.
func (p *PartialPod) GetAnnotations() map[string]string {
	return map[string]string{metav1.InitialEventsAnnotationKey: p.Metadata.Annotations.InitialEventsEnd}
}

// Unmarshal decodes the protobuf form of a Pod. The numbers are those of generated.proto in
// k8s.io/api/core/v1 and k8s.io/apimachinery/pkg/apis/meta/v1.
func (p *PartialPod) Unmarshal(data []byte) error {
	p.Metadata.Labels = map[string]string{}
	return eachField(data, func(number int, value []byte) error {
		switch number {
		case 1:
			return eachField(value, p.setMetadata)
		case 2:
			return eachField(value, p.setSpec)
		case 3:
			return eachField(value, p.setStatus)
		}
		return nil
	})
}

func (p *PartialPod) setMetadata(number int, value []byte) (err error) {
	switch m := &p.Metadata; number {
	case 1:
		m.Name = string(value)
	case 3:
		m.Namespace = string(value)
	case 5:
		m.UID = string(value)
	case 6:
		m.ResourceVersion = string(value)
	case 11:
		var key []byte
		key, value, err = entry(value)
		m.Labels[string(key)] = string(value)
	case 12:
		var key []byte
		key, value, err = entry(value)
		if string(key) == metav1.InitialEventsAnnotationKey {
			m.Annotations.InitialEventsEnd = string(value)
		}
	case 13:
		var owner PartialOwner
		err = eachField(value, owner.set)
		m.Owners = append(m.Owners, owner)
	}
	return err
}

func (p *PartialPod) setSpec(number int, value []byte) (err error) {
	var c PartialContainer
	switch s := &p.Spec; number {
	case 1:
		var v PartialVolume
		err = eachField(value, v.set)
		s.Volumes = append(s.Volumes, v)
	case 2:
		err = eachField(value, c.set)
		s.Containers = append(s.Containers, c)
	case 10:
		s.NodeName = string(value)
	case 20:
		err = eachField(value, c.set)
		s.InitContainers = append(s.InitContainers, c)
	case 32:
		err = s.Overhead.add(value)
	case 40:
		err = eachField(value, s.Resources.set)
	}
	return err
}

func (p *PartialPod) setStatus(number int, value []byte) (err error) {
	var c PartialStatus
	switch s := &p.Status; number {
	case 1:
		s.Phase = corev1.PodPhase(value)
	case 8:
		err = eachField(value, c.set)
		s.Containers = append(s.Containers, c)
	case 10:
		err = eachField(value, c.set)
		s.InitContainers = append(s.InitContainers, c)
	}
	return err
}

func (s *PartialStatus) set(number int, value []byte) error {
	switch number {
	case 1:
		s.Name = string(value)
	case 2:
		return eachField(value, s.setState)
	}
	return nil
}

func (s *PartialStatus) setState(number int, _ []byte) error {
	switch number {
	case 1:
		s.State.Waiting = &struct{}{}
	case 3:
		s.State.Terminated = &struct{}{}
	}
	return nil
}

func (v *PartialVolume) set(number int, value []byte) error {
	if number == 2 {
		return eachField(value, v.setSource)
	}
	return nil
}

func (v *PartialVolume) setSource(number int, _ []byte) error {
	switch number {
	case 10:
		v.Claim = &struct{}{}
	case 29:
		v.Ephemeral = &struct{}{}
	}
	return nil
}

func (o *PartialOwner) set(number int, value []byte) error {
	switch number {
	case 1:
		o.Kind = string(value)
	case 3:
		o.Name = string(value)
	case 6:
		o.Controller = string(value) == "\x01"
	}
	return nil
}

func (c *PartialContainer) set(number int, value []byte) error {
	switch number {
	case 1:
		c.Name = string(value)
	case 8:
		return eachField(value, c.Resources.set)
	case 24:
		c.RestartPolicy = corev1.ContainerRestartPolicy(value)
	}
	return nil
}

func (r *Requirements) set(number int, value []byte) error {
	switch number {
	case 1:
		return r.Limits.add(value)
	case 2:
		return r.Requests.add(value)
	}
	return nil
}

// add decodes one entry of a ResourceList.
func (q *Quantities) add(data []byte) error {
	name, quantity, err := entry(data)
	if err != nil {
		return err
	}
	text, err := field(quantity, 1)
	switch string(name) {
	case "cpu":
		q.CPU = string(text)
	case "memory":
		q.Memory = string(text)
	}
	return err
}

// eachField calls visit for each field of a protobuf message, without its tag and length.
func eachField(data []byte, visit func(int, []byte) error) error {
	for len(data) > 0 {
		number, kind, tagSize := protowire.ConsumeTag(data)
		if tagSize < 0 {
			return protowire.ParseError(tagSize)
		}
		data = data[tagSize:]
		var value []byte
		var size int
		if kind == protowire.BytesType {
			value, size = protowire.ConsumeBytes(data)
		} else {
			size = protowire.ConsumeFieldValue(number, kind, data)
			value = data[:max(size, 0)]
		}
		if size < 0 {
			return protowire.ParseError(size)
		}
		if err := visit(int(number), value); err != nil {
			return err
		}
		data = data[size:]
	}
	return nil
}

// field returns one field of a message, or nil.
func field(data []byte, want int) (found []byte, err error) {
	err = eachField(data, func(number int, value []byte) error {
		if number == want {
			found = value
		}
		return nil
	})
	return found, err
}

// entry decodes an entry of a map.
func entry(data []byte) (key, value []byte, err error) {
	key, err = field(data, 1)
	if err != nil {
		return nil, nil, err
	}
	value, err = field(data, 2)
	return key, value, err
}
