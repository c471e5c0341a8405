package devices

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/devices/checkpoint"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A grant is one container's allocation of one resource.
type grant struct {
	devices  map[string][]int64 // NUMA nodes by device ID
	response *pluginapi.ContainerAllocateResponse
}

// ids returns the sorted device IDs.
func (g grant) ids() []string { return slices.Sorted(maps.Keys(g.devices)) }

// assignments contains the grants by pod, container and resource.
type assignments map[types.UID]map[string]map[string]grant

func (a assignments) set(uid types.UID, container, resource string, g grant) {
	if a[uid] == nil {
		a[uid] = map[string]map[string]grant{}
	}
	if a[uid][container] == nil {
		a[uid][container] = map[string]grant{}
	}
	a[uid][container][resource] = g
}

func (a assignments) get(uid types.UID, container, resource string) (grant, bool) {
	g, ok := a[uid][container][resource]
	return g, ok
}

// eachGrant calls f with every grant of a resource.
func (a assignments) eachGrant(resource string, f func(uid types.UID, g grant)) {
	for uid, containers := range a {
		for _, resources := range containers {
			if g, ok := resources[resource]; ok {
				f(uid, g)
			}
		}
	}
}

// has reports whether any device of a resource is allocated.
func (a assignments) has(resource string) (found bool) {
	a.eachGrant(resource, func(types.UID, grant) { found = true })
	return found
}

// used returns the allocated devices of a resource.
func (a assignments) used(resource string) sets.Set[string] {
	used := sets.New[string]()
	a.eachGrant(resource, func(_ types.UID, g grant) { used.Insert(g.ids()...) })
	return used
}

// users returns the pods to which a device is allocated.
func (a assignments) users(resource, id string) []types.UID {
	var pods []types.UID
	a.eachGrant(resource, func(uid types.UID, g grant) {
		if _, ok := g.devices[id]; ok {
			pods = append(pods, uid)
		}
	})
	return pods
}

// maxRecord limits the size of the checkpoint, in bytes.
const maxRecord = 64 << 20

// A record is the content of the checkpoint. Its JSON keys are those of the data in an [envelope].
type record struct {
	Resources []string      `json:"resources"` // every resource that a plugin has served
	Given     []grantRecord `json:"given"`
}

// A grantRecord is the stored form of a grant.
type grantRecord struct {
	PodUID    types.UID          `json:"podUID"`
	Container string             `json:"container"`
	Resource  string             `json:"resource"`
	Devices   map[string][]int64 `json:"devices"`  // NUMA nodes by ID
	Response  []byte             `json:"response"` // v1beta1.ContainerAllocateResponse
}

// encode returns the checkpoint for a record, in upstream's format.
func encode(r record) ([]byte, error) {
	var entries []checkpoint.PodDevicesEntry
	for _, g := range r.Given {
		ids := checkpoint.DevicesPerNUMA{}
		for _, id := range slices.Sorted(maps.Keys(g.Devices)) {
			nodes := g.Devices[id]
			if len(nodes) == 0 {
				nodes = []int64{checkpoint.NoNUMANode}
			}
			for _, node := range nodes {
				ids[node] = append(ids[node], id)
			}
		}
		entries = append(entries, checkpoint.PodDevicesEntry{
			PodUID: string(g.PodUID), ContainerName: g.Container, ResourceName: g.Resource, DeviceIDs: ids, AllocResp: g.Response,
		})
	}
	return checkpoint.Encode(entries, r.Resources)
}

// decode parses a checkpoint in upstream's format, or in an [envelope].
func decode(content []byte) (r record, err error) {
	var old envelope
	if json.Unmarshal(content, &old) == nil && old.Version != 0 {
		r, err = old.decode()
	} else {
		r, err = decodeUpstream(content)
	}
	if err != nil {
		return record{}, err
	}
	for _, g := range r.Given {
		if err := proto.Unmarshal(g.Response, &pluginapi.ContainerAllocateResponse{}); err != nil {
			return record{}, fmt.Errorf("decode the Allocate response for %s: %w", g.Resource, err)
		}
	}
	return r, nil
}

func decodeUpstream(content []byte) (record, error) {
	entries, resources, err := checkpoint.Decode(content)
	if err != nil {
		return record{}, err
	}
	slices.Sort(resources)
	r := record{Resources: resources}
	for _, e := range entries {
		devices := map[string][]int64{}
		for _, node := range slices.Sorted(maps.Keys(e.DeviceIDs)) {
			for _, id := range e.DeviceIDs[node] {
				nodes := devices[id]
				if node != checkpoint.NoNUMANode {
					nodes = append(nodes, node)
				}
				devices[id] = nodes
			}
		}
		r.Given = append(r.Given, grantRecord{
			PodUID: types.UID(e.PodUID), Container: e.ContainerName, Resource: e.ResourceName, Devices: devices, Response: e.AllocResp,
		})
	}
	return r, nil
}

// assignments returns the record's allocations.
func (r record) assignments() assignments {
	a := assignments{}
	for _, g := range r.Given {
		response := &pluginapi.ContainerAllocateResponse{}
		if err := proto.Unmarshal(g.Response, response); err != nil {
			continue // unreachable: decode has validated the response
		}
		a.set(g.PodUID, g.Container, g.Resource, grant{devices: g.Devices, response: response})
	}
	return a
}

// asideSuffix is added to the name of a damaged checkpoint.
const asideSuffix = ".aside"

// Problems reports a checkpoint that was damaged, until an operator removes that file.
func (m *Manager) Problems(node string) []health.Problem {
	aside := m.recordPath() + asideSuffix
	if _, err := os.Stat(aside); err != nil {
		return nil
	}
	return []health.Problem{{
		Code:     health.DeviceCheckpointDamaged,
		Severity: health.Warning,
		Object:   health.Node(node),
		Message:  "the device checkpoint was damaged, so the devices of the containers that ran at that time may be allocated twice",
		Hint:     shellword.Remedyf("check the disk (dmesg) and reboot the host, which allocates all devices again; then remove %s to clear this warning", aside),
	}}
}

// load reads the checkpoint. A file that cannot be decoded is logged and moved aside.
func load(path string, log *slog.Logger) (record, error) {
	if info, err := os.Stat(path); err == nil && info.Size() > maxRecord {
		return record{}, fmt.Errorf("%s has %d bytes, more than %d: not a device checkpoint", path, info.Size(), maxRecord)
	}
	content, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return record{}, nil
	}
	if err != nil {
		return record{}, err
	}
	r, err := decode(content)
	if err == nil {
		return r, nil
	}
	aside := path + asideSuffix
	log.Error("moving an invalid device checkpoint aside; devices of running containers may be allocated again", "path", path, "to", aside, "err", err)
	return record{}, os.Rename(path, aside)
}

// save writes the allocations and the known resources to the checkpoint.
func (m *Manager) save() error {
	m.saving.Lock()
	defer m.saving.Unlock()
	content, err := m.encodeState()
	if err != nil {
		return err
	}
	path := m.recordPath()
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return err
	}
	return atomicfile.Write(path, content, 0o600)
}

// encodeState returns the checkpoint for the current allocations and resources.
func (m *Manager) encodeState() ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := record{Resources: slices.Sorted(maps.Keys(m.mu.resources))}
	for _, uid := range slices.Sorted(maps.Keys(m.mu.allocated)) {
		for _, container := range slices.Sorted(maps.Keys(m.mu.allocated[uid])) {
			resources := m.mu.allocated[uid][container]
			for _, resource := range slices.Sorted(maps.Keys(resources)) {
				response, err := proto.Marshal(resources[resource].response)
				if err != nil {
					return nil, err
				}
				r.Given = append(r.Given, grantRecord{PodUID: uid, Container: container, Resource: resource, Devices: resources[resource].devices, Response: response})
			}
		}
	}
	return encode(r)
}
