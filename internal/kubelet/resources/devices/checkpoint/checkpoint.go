// Package checkpoint encodes device allocations in the upstream kubelet's format, so that either
// kubelet can replace the other while pods use devices.
//
// The format's checksum covers a dump of Go values. The names of this package, of its types and of
// their fields, and the order of the fields, are therefore part of the format.
package checkpoint

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/checksum"
)

// NoNUMANode is the key in DevicesPerNUMA of the devices that report no topology.
const NoNUMANode = -1

// DevicesPerNUMA contains device IDs by NUMA node. A device may be listed under several.
type DevicesPerNUMA map[int64][]string

// A PodDevicesEntry is one container's allocation of one resource.
type PodDevicesEntry struct {
	PodUID        string
	ContainerName string
	ResourceName  string
	DeviceIDs     DevicesPerNUMA
	AllocResp     []byte // a v1beta1.ContainerAllocateResponse
}

type checkpointData struct {
	PodDeviceEntries  []PodDevicesEntry
	RegisteredDevices map[string][]string // both kubelets read only the keys, which are resource names
}

type file struct {
	Data     checkpointData
	Checksum uint32
}

// Encode returns the checkpoint of the allocations and of the resources that plugins have served.
func Encode(entries []PodDevicesEntry, resources []string) ([]byte, error) {
	data := checkpointData{PodDeviceEntries: entries, RegisteredDevices: map[string][]string{}}
	for _, name := range resources {
		data.RegisteredDevices[name] = []string{}
	}
	return json.Marshal(file{Data: data, Checksum: checksum.Of(data)})
}

// Decode is the inverse of Encode, except that resources are in no particular order.
func Decode(content []byte) (entries []PodDevicesEntry, resources []string, err error) {
	var f file
	if err := json.Unmarshal(content, &f); err != nil {
		return nil, nil, fmt.Errorf("not a device checkpoint, or truncated: %w", err)
	}
	if f.Checksum != checksum.Of(f.Data) {
		return nil, nil, errors.New("checksum mismatch: the file is corrupt")
	}
	for name := range f.Data.RegisteredDevices {
		resources = append(resources, name)
	}
	return f.Data.PodDeviceEntries, resources, nil
}
