package nodeconfig

import (
	"time"

	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/zonefile"
)

// EffectiveKubelet returns the kubelet's configuration in upstream's type, as /configz shows it:
// the user's settings, the values that the node decides, and upstream's defaults.
func EffectiveKubelet(cfg Config, in *instance.Instance, endpoint string, port int) (*kubeletconfig.KubeletConfiguration, error) {
	c, err := cfg.Kubelet.complete()
	if err != nil {
		return nil, err
	}
	c.Address = localhost
	c.Port = int32(port)
	c.ContainerRuntimeEndpoint = endpoint
	c.StaticPodPath = cfg.ManifestDir
	c.StaticPodURL = cfg.ManifestURL.URL
	c.PodLogsDir = in.Path("logs", "pods")
	c.CgroupRoot = in.CgroupParent()
	c.NodeLeaseDurationSeconds = int32(leaseDuration.Seconds())
	c.EvictionHard = cfg.hardThresholds(hostSize{
		disk:   smallestDisk(in.Root, in.KubeletDir(), in.Path("containerd")),
		memory: hostMemory(),
	})
	if cfg.Kubelet.HealthzPort == nil {
		c.HealthzPort = new(int32(0)) // two nodes on one host cannot share upstream's default port
	}
	if cfg.ContainerRuntimeEndpoint == "" {
		c.ClusterDNS = []string{in.Gateway().String()}
		c.ClusterDomain = zonefile.Domain
	}
	c.TLSMinVersion = cfg.Security.TLSMinVersion
	c.TLSCipherSuites = cfg.Security.TLSCipherSuites
	c.FailSwapOn = new(false)
	c.FailCgroupV1 = new(false)
	// A standalone node does not apply these.
	c.OOMScoreAdj = nil
	c.MaxOpenFiles = 0
	c.MakeIPTablesUtilChains = nil
	c.KubeAPIQPS = nil
	c.KubeAPIBurst = 0
	c.EventRecordQPS = nil
	c.EventBurst = 0
	return c, nil
}

// leaseDuration is longer than upstream's 40s. No controller watches this node's lease, since the
// API stops with the node. While any client watches the lease, every renewal is a disk write.
const leaseDuration = 4 * time.Minute
