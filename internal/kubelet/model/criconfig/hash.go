package criconfig

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
	"strconv"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/dump"
)

// Hash returns the hash of the fields whose change restarts a container: its name and image. It
// equals the upstream kubelet's hash, so neither kubelet restarts a container that the other
// started.
func Hash(c *v1.Container) string {
	picked, err := json.Marshal(map[string]string{"name": c.Name, "image": c.Image})
	if err != nil {
		panic(err) // a map of strings always encodes
	}
	h := fnv.New32a()
	fmt.Fprintf(h, "%v", dump.ForHash(picked))
	return strconv.FormatUint(uint64(h.Sum32()), 16)
}
