// Package userns allocates disjoint ranges of host user and group IDs to pods that have user
// namespaces.
//
// An allocation is stored only in the file "userns" in the pod's directory, in the upstream
// kubelet's format. It therefore survives restarts and is released with the directory. The package
// starts no goroutines, and all methods are safe for concurrent use.
package userns

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

const (
	// Unit is the granularity of a pod's ID range: the number of IDs that applications expect.
	Unit = 65536

	fileName = "userns"
)

// Config configures Users.
type Config struct {
	// Dir is the kubelet's root directory. Required.
	Dir string
	// PerPod is the number of IDs per pod, a multiple of Unit. Default: Unit.
	PerPod uint32
	// Pods is the number of pods that the host's range must accommodate. Default: 110.
	Pods uint32
	// Host returns the range available to pods. Default: the subordinate IDs of the user "kubelet"
	// if it exists, otherwise all IDs but the first PerPod.
	Host func(ctx context.Context, perPod uint32) (criconfig.UserIDs, error)
}

func (c Config) withDefaults() Config {
	if c.PerPod == 0 {
		c.PerPod = Unit
	}
	if c.Pods == 0 {
		c.Pods = 110
	}
	if c.Host == nil {
		c.Host = hostRange
	}
	return c
}

// Users allocates ID ranges to pods.
type Users struct {
	cfg Config
	mu  sync.Mutex // serializes allocations
}

// New returns a Users. It does no I/O.
func New(cfg Config) *Users { return &Users{cfg: cfg.withDefaults()} }

// Allocate returns a pod's existing ID range, or allocates the first free one. The pod's directory
// must exist. An unreadable file of any pod blocks all new allocations, since it may contain any
// range.
func (u *Users) Allocate(ctx context.Context, uid types.UID) (criconfig.UserIDs, error) {
	if !criconfig.IsPathElement(string(uid)) {
		return criconfig.UserIDs{}, fmt.Errorf("%q is not a valid directory name", uid)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	path := filepath.Join(criconfig.PodDir(u.cfg.Dir, uid), fileName)
	ids, err := read(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return ids, err
	}

	host, err := u.host(ctx)
	if err != nil {
		return criconfig.UserIDs{}, err
	}
	allocated, err := u.allocated()
	if err != nil {
		return criconfig.UserIDs{}, err
	}

	ids, ok := free(host, u.cfg.PerPod, allocated)
	if !ok {
		return criconfig.UserIDs{}, errors.New("could not find an empty slot to allocate a user namespace")
	}
	return ids, write(path, ids)
}

// host returns the range available to pods, validated by upstream's rules.
func (u *Users) host(ctx context.Context) (criconfig.UserIDs, error) {
	perPod := u.cfg.PerPod
	if perPod%Unit != 0 {
		return criconfig.UserIDs{}, fmt.Errorf("%d IDs per pod is not a multiple of %d", perPod, Unit)
	}
	host, err := u.cfg.Host(ctx, perPod)
	switch {
	case err != nil:
		return criconfig.UserIDs{}, fmt.Errorf("determine the user ID range for pods: %w", err)
	case host.First < perPod:
		return criconfig.UserIDs{}, fmt.Errorf("the user ID range for pods starts at %d: it must start at %d or above, since lower IDs belong to the host", host.First, perPod)
	case host.First%perPod != 0 || host.Count%perPod != 0:
		return criconfig.UserIDs{}, fmt.Errorf("the range for pods has %d user IDs starting at %d: both must be multiples of %d", host.Count, host.First, perPod)
	case host.Count/perPod < u.cfg.Pods:
		return criconfig.UserIDs{}, fmt.Errorf("the range for pods has %d user IDs, which is not enough for %d pods with %d each", host.Count, u.cfg.Pods, perPod)
	}
	return host, nil
}

// allocated returns the ranges of all pods. A pod without the file uses the host's user namespace.
func (u *Users) allocated() ([]criconfig.UserIDs, error) {
	podsDir := filepath.Dir(criconfig.PodDir(u.cfg.Dir, "any"))
	pods, err := os.ReadDir(podsDir)
	if err != nil {
		return nil, err
	}
	var all []criconfig.UserIDs
	for _, pod := range pods {
		podDir := criconfig.PodDir(u.cfg.Dir, types.UID(pod.Name()))
		ids, err := read(filepath.Join(podDir, fileName))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		all = append(all, ids)
	}
	return all, nil
}

// free returns the first slot of perPod IDs in host that overlaps no allocated range. Ranges allocated
// under an earlier configuration may have another size.
func free(host criconfig.UserIDs, perPod uint32, allocated []criconfig.UserIDs) (criconfig.UserIDs, bool) {
	for slot := range host.Count / perPod {
		ids := criconfig.UserIDs{First: host.First + slot*perPod, Count: perPod}
		if uint64(ids.First)+uint64(perPod) > invalidID {
			break // /etc/subuid may list the last range too
		}
		if !slices.ContainsFunc(allocated, func(other criconfig.UserIDs) bool { return overlap(ids, other) }) {
			return ids, true
		}
	}
	return criconfig.UserIDs{}, false
}

func overlap(a, b criconfig.UserIDs) bool {
	endA := uint64(a.First) + uint64(a.Count)
	endB := uint64(b.First) + uint64(b.Count)
	return uint64(a.First) < endB && uint64(b.First) < endA
}

// mappings is the format of the file.
type mappings struct {
	Users  []mapping `json:"uidMappings"`
	Groups []mapping `json:"gidMappings"`
}

type mapping struct {
	Host  uint32 `json:"hostId"`
	Pod   uint32 `json:"containerId"`
	Count uint32 `json:"length"`
}

func write(path string, ids criconfig.UserIDs) error {
	all := []mapping{{Host: ids.First, Count: ids.Count}}
	text, err := json.Marshal(mappings{all, all})
	if err != nil {
		return err
	}
	return atomicfile.Write(path, text, 0o600)
}

func read(path string) (criconfig.UserIDs, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return criconfig.UserIDs{}, err
	}
	ids, err := parse(text)
	if err != nil {
		return criconfig.UserIDs{}, fmt.Errorf("read a pod's user namespace mappings from %s: %w (delete the pod, or the file if there is no such pod)", path, err)
	}
	return ids, nil
}

// parse parses the file. Like the upstream kubelet, it accepts only a single user mapping that
// starts at 0 and an identical group mapping.
func parse(text []byte) (criconfig.UserIDs, error) {
	var m mappings
	if err := json.Unmarshal(text, &m); err != nil {
		return criconfig.UserIDs{}, err
	}
	if len(m.Users) != 1 || !slices.Equal(m.Users, m.Groups) {
		return criconfig.UserIDs{}, errors.New("want exactly one user mapping and an identical group mapping")
	}
	ids := criconfig.UserIDs{First: m.Users[0].Host, Count: m.Users[0].Count}
	pastLastID := uint64(ids.First)+uint64(ids.Count) > 1<<32
	if m.Users[0].Pod != 0 || ids.Count == 0 || pastLastID {
		return criconfig.UserIDs{}, fmt.Errorf("invalid mapping of %d IDs from host ID %d to pod ID %d", ids.Count, ids.First, m.Users[0].Pod)
	}
	return ids, nil
}
