package cpumanager

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/cpuset"
	"k8s.io/utils/dump"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/checksum"
)

// checkpointFile is upstream's name for the checkpoint, in the kubelet's root directory.
const checkpointFile = "cpu_manager_state"

// checkpointData is the content of the checkpoint.
type checkpointData struct {
	PolicyName    string                       `json:"policyName"`
	DefaultCPUSet string                       `json:"defaultCpuSet"`
	Entries       map[string]map[string]string `json:"entries,omitempty"` // by pod UID and container
}

// checkpoint is version 4 of upstream's format. It contains the content twice: in the fields of
// version 2, which older kubelets read, and as a JSON string.
type checkpoint struct {
	checkpointData
	Checksum     uint32 `json:"checksum"`
	Data         string `json:"data"`
	DataChecksum uint32 `json:"dataChecksum"`
}

// legacyChecksum returns the checksum of version 2, which covers the names of upstream's Go types.
func (d checkpointData) legacyChecksum() uint32 {
	if d.Entries == nil {
		d.Entries = map[string]map[string]string{}
	}
	return checksum.OfDump(fmt.Sprintf("(*state.CPUManagerCheckpoint){PolicyName:%s DefaultCPUSet:%s Entries:%s Checksum:(checksum.Checksum)0}",
		dump.ForHash(d.PolicyName), dump.ForHash(d.DefaultCPUSet), dump.ForHash(d.Entries)))
}

// encodeCheckpoint returns the checkpoint of the static policy.
func encodeCheckpoint(shared cpuset.CPUSet, assigned map[types.UID]assignment) ([]byte, error) {
	content := checkpointData{PolicyName: policyStatic, DefaultCPUSet: shared.String(), Entries: map[string]map[string]string{}}
	for uid, containers := range assigned {
		lists := map[string]string{}
		for name, cpus := range containers {
			lists[name] = cpus.String()
		}
		content.Entries[string(uid)] = lists
	}
	data, err := json.Marshal(content)
	if err != nil {
		return nil, err
	}
	return json.Marshal(checkpoint{
		checkpointData: content,
		Checksum:       content.legacyChecksum(),
		Data:           string(data),
		DataChecksum:   checksum.Of(string(data)),
	})
}

var errChecksum = errors.New("the checksum does not match")

// decodeCheckpoint returns the policy and the assignments of a checkpoint of version 2 or 4.
func decodeCheckpoint(file []byte) (policy string, assigned map[types.UID]assignment, err error) {
	content, err := verify(file)
	if err != nil {
		return "", nil, err
	}
	// No kernel supports 100,000 CPUs, and a range up to a larger number could exhaust the memory.
	tooLarge := regexp.MustCompile(`\d{6}`)
	assigned = map[types.UID]assignment{}
	for uid, lists := range content.Entries {
		containers := assignment{}
		for name, list := range lists {
			if tooLarge.MatchString(list) {
				return "", nil, fmt.Errorf("container %q of pod %q: %q is out of range", name, uid, list)
			}
			cpus, err := cpuset.Parse(list)
			if err != nil {
				return "", nil, fmt.Errorf("container %q of pod %q: %w", name, uid, err)
			}
			containers[name] = cpus
		}
		assigned[types.UID(uid)] = containers
	}
	return content.PolicyName, assigned, nil
}

// verify returns the content of a checkpoint whose checksum matches.
func verify(file []byte) (content checkpointData, err error) {
	var c checkpoint
	if err := json.Unmarshal(file, &c); err != nil {
		return content, err
	}
	switch {
	case c.Data == "" && c.Checksum == c.legacyChecksum(): // version 2
		return c.checkpointData, nil
	case c.DataChecksum != checksum.Of(c.Data):
		return content, errChecksum
	}
	err = json.Unmarshal([]byte(c.Data), &content)
	return content, err
}
