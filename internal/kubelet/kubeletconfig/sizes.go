package kubeletconfig

import (
	"maps"
	"slices"
	"strings"

	"k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kube/bytesize"
)

// Sizes returns the settings that are numbers of bytes, by field. A threshold may also be a percentage.
func Sizes(k *v1beta1.KubeletConfiguration) map[string]string {
	sizes := map[string]string{"containerLogMaxSize": k.ContainerLogMaxSize}
	for field, amounts := range map[string]map[string]string{
		"evictionHard": k.EvictionHard, "evictionSoft": k.EvictionSoft, "evictionMinimumReclaim": k.EvictionMinimumReclaim,
		"kubeReserved": k.KubeReserved, "systemReserved": k.SystemReserved,
	} {
		for name, amount := range amounts {
			if name != "cpu" && !strings.HasPrefix(name, "pid") && !strings.HasSuffix(name, ".inodesFree") {
				sizes[field+"["+name+"]"] = amount
			}
		}
	}
	return sizes
}

func checkSizes(k *v1beta1.KubeletConfiguration, warn reportFunc) {
	sizes := Sizes(k)
	for _, field := range slices.Sorted(maps.Keys(sizes)) {
		if suspicion := bytesize.Suspicion(sizes[field]); suspicion != "" {
			warn(field, "%s", suspicion)
		}
	}
}
