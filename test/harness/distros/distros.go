// Package distros describes how Kubernetes distributions configure the kubelet by default.
//
// The settings are the distributions'. The paths of credentials, the runtime's socket and all
// addresses are those of a test host, so nothing refers to a cloud.
package distros

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// The files and addresses that the configurations name.
const (
	Kubeconfig     = "/etc/kubernetes/kubelet.conf"
	ClientCA       = "/etc/kubernetes/pki/ca.crt"
	StaticPods     = "/etc/kubernetes/manifests"
	StaticPodURL   = "http://127.0.0.1:40001"
	ResolvConf     = "/run/systemd/resolve/resolv.conf"
	ProviderConfig = "/etc/kubernetes/credential-provider.yaml"
	ProviderBinDir = "/etc/kubernetes/credential-providers"
	NodeIP         = "10.0.0.5"
)

// A Distro is one distribution's kubelet settings.
type Distro struct {
	Name   string
	Flags  string // separated by white space
	Fields string // of a KubeletConfiguration, in YAML; empty if there is no file
	DropIn bool   // Fields is passed by --config-dir instead of --config
}

// Args writes the configuration file into dir, and returns the kubelet's arguments.
func (d Distro) Args(dir string) ([]string, error) {
	args := append(strings.Fields(d.Flags), "--kubeconfig="+Kubeconfig)
	if d.Fields == "" {
		return args, nil
	}
	file := filepath.Join(dir, "00-defaults.conf")
	if d.DropIn {
		args = append(args, "--config-dir="+dir)
	} else {
		args = append(args, "--config="+file)
	}
	return args, os.WriteFile(file, []byte(common+d.Fields), 0o600)
}

// Fragments of files and command lines.
const (
	common = `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: false}, webhook: {enabled: true}, x509: {clientCAFile: ` + ClientCA + `}}
authorization: {mode: Webhook}
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
`
	// zeros are what a program writes when it encodes the Go type.
	zeros = `cpuManagerReconcilePeriod: 0s
crashLoopBackOff: {}
fileCheckFrequency: 0s
httpCheckFrequency: 0s
imageMaximumGCAge: 0s
memorySwap: {}
nodeStatusReportFrequency: 0s
nodeStatusUpdateFrequency: 0s
syncFrequency: 0s
volumeStatsAggPeriod: 0s
`
	zeroLogging = "logging: {flushFrequency: 0, verbosity: 0, options: {json: {infoBufferSize: '0'}, text: {infoBufferSize: '0'}}}\n"
	systemd     = "cgroupDriver: systemd\n"
	staticPods  = "staticPodPath: " + StaticPods + "\n"
	resolved    = "resolvConf: " + ResolvConf + "\n"
	kubeadm     = zeros + zeroLogging + systemd + staticPods + resolved + "rotateCertificates: true\nhealthzBindAddress: 127.0.0.1\nhealthzPort: 10248\n"
	laptop      = `evictionHard: {imagefs.available: 0%, nodefs.available: 0%, nodefs.inodesFree: 0%}
failSwapOn: false
imageGCHighThresholdPercent: 100
`
	rancher = zeros + systemd + staticPods + `allowedUnsafeSysctls: [net.ipv4.ip_forward, net.ipv6.conf.all.forwarding]
evictionHard: {imagefs.available: 5%, nodefs.available: 5%}
evictionMinimumReclaim: {imagefs.available: 10%, nodefs.available: 10%}
failSwapOn: false
logging: {flushFrequency: 5s, format: text}
serializeImagePulls: false
`
	ciphers = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_RSA_WITH_AES_256_GCM_SHA384"

	bootstrap     = " --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf "
	nodeIP        = " --node-ip=" + NodeIP + " "
	external      = " --cloud-provider=external "
	runtimeCgroup = " --runtime-cgroups=/system.slice/containerd.service "
	providers     = " --image-credential-provider-config=" + ProviderConfig + " --image-credential-provider-bin-dir=" + ProviderBinDir + " "
)

// Startable returns the distributions whose settings run on a host with systemd and containerd.
func Startable() []Distro {
	return []Distro{
		{Name: "aks", Flags: bootstrap + external + runtimeCgroup + `--enable-server --v=2 --address=0.0.0.0
			--node-labels=agentpool=nodepool1,kubernetes.azure.com/mode=system --volume-plugin-dir=/etc/kubernetes/volumeplugins
			--runtime-request-timeout=15m --cgroup-driver=systemd --cgroups-per-qos=true --enforce-node-allocatable=pods
			--anonymous-auth=false --authentication-token-webhook=true --authorization-mode=Webhook --read-only-port=0
			--cluster-dns=172.16.0.10 --cluster-domain=cluster.local --event-qps=0 --feature-gates=RotateKubeletServerCertificate=true
			--eviction-hard=memory.available<750Mi,nodefs.available<10%,nodefs.inodesFree<5% --kube-reserved=cpu=100m,memory=1638Mi
			--image-gc-high-threshold=85 --image-gc-low-threshold=80 --max-pods=110 --pod-max-pids=-1 --node-status-update-frequency=10s
			--protect-kernel-defaults=true --rotate-certificates=true --rotate-server-certificates=true --streaming-connection-idle-timeout=4h
			--client-ca-file=` + ClientCA + " --pod-manifest-path=" + StaticPods + " --resolv-conf=" + ResolvConf + " --tls-cipher-suites=" + ciphers},
		{Name: "eks", Flags: external + nodeIP + providers + "--runtime-cgroups=/runtime.slice/containerd.service", Fields: systemd + `cgroupRoot: /
evictionHard: {memory.available: 100Mi, nodefs.available: 10%, nodefs.inodesFree: 5%}
featureGates: {RotateKubeletServerCertificate: true, DynamicResourceAllocation: true, MutableCSINodeAllocatableCount: true}
hairpinMode: hairpin-veth
kubeReserved: {cpu: 70m, ephemeral-storage: 1Gi, memory: 574Mi}
kubeReservedCgroup: /runtime
systemReservedCgroup: /system
logging: {verbosity: 2}
maxPods: 29
protectKernelDefaults: true
providerID: aws:///zone/i-0
serializeImagePulls: false
serverTLSBootstrap: true
shutdownGracePeriod: 2m30s
shutdownGracePeriodCriticalPods: 30s
tlsCipherSuites: [` + ciphers + "]\n"},
		{Name: "gke", Flags: bootstrap + external + runtimeCgroup + providers + `--v=2 --node-labels=cloud.google.com/gke-nodepool=default-pool
			--experimental-mounter-path=/home/kubernetes/mounter --volume-plugin-dir=/home/kubernetes/flexvolume`, Fields: staticPods + `cgroupRoot: /
evictionHard: {memory.available: 100Mi, nodefs.available: 10%, nodefs.inodesFree: 5%, pid.available: 10%}
featureGates: {RotateKubeletServerCertificate: true}
kernelMemcgNotification: true
kubeReserved: {cpu: 1060m, ephemeral-storage: 41Gi, memory: 1019Mi}
readOnlyPort: 10255
serverTLSBootstrap: true
`},
		{Name: "k3s", Flags: external + nodeIP + "--read-only-port=0 --node-labels=", Fields: rancher, DropIn: true},
		{Name: "kind", Flags: bootstrap + nodeIP + runtimeCgroup + "--node-labels= --provider-id=kind://docker/kind/worker", Fields: kubeadm + laptop + "cgroupRoot: /kubelet\n"},
		{Name: "kubespray", Flags: bootstrap + nodeIP + runtimeCgroup + "--v=2", Fields: systemd + staticPods + resolved + "address: " + NodeIP + `
containerRuntimeEndpoint: unix:///var/run/containerd/containerd.sock
kubeReserved: {cpu: 100m, ephemeral-storage: 500Mi, memory: 256Mi, pid: '1000'}
systemReserved: {cpu: 500m, ephemeral-storage: 500Mi, memory: 512Mi, pid: '1000'}
kubeletCgroups: /system.slice/kubelet.service
maxParallelImagePulls: 1
protectKernelDefaults: true
rotateCertificates: true
shutdownGracePeriod: 60s
shutdownGracePeriodCriticalPods: 20s
`},
		{Name: "minikube", Flags: bootstrap + nodeIP, Fields: kubeadm + laptop + "hairpinMode: hairpin-veth\nruntimeRequestTimeout: 15m\n"},
		{Name: "rke2", Flags: external + nodeIP + `--read-only-port=0 --node-labels= --volume-plugin-dir=/var/lib/kubelet/volumeplugins
			--file-check-frequency=5s --sync-frequency=30s`, Fields: rancher, DropIn: true},
		{Name: "talos", Flags: bootstrap + nodeIP, Fields: zeros + resolved + "staticPodURL: " + StaticPodURL + `
cgroupRoot: /
failSwapOn: false
featureGates: {LocalStorageCapacityIsolationFSQuotaMonitoring: true}
kubeletCgroups: /podruntime/kubelet
systemCgroups: /system
logging: {flushFrequency: 0, format: json}
oomScoreAdj: -450
protectKernelDefaults: true
rotateCertificates: true
seccompDefault: true
serializeImagePulls: false
shutdownGracePeriod: 30s
shutdownGracePeriodCriticalPods: 10s
streamingConnectionIdleTimeout: 5m0s
systemReserved: {cpu: 50m, ephemeral-storage: 256Mi, memory: 384Mi, pid: '100'}
tlsMinVersion: VersionTLS13
`},
		{Name: "typhoon", Flags: bootstrap + "--node-labels=node.kubernetes.io/node --provider-id=aws:///zone/i-0", Fields: systemd + staticPods + resolved + `healthzPort: 0
rotateCertificates: true
serializeImagePulls: false
shutdownGracePeriod: 45s
shutdownGracePeriodCriticalPods: 30s
volumePluginDir: /var/lib/kubelet/volumeplugins
`},
	}
}

// All returns Startable and further distributions.
func All() []Distro {
	return slices.Concat(Startable(), []Distro{
		{Name: "kubeadm", Flags: bootstrap, Fields: kubeadm},
		{Name: "bottlerocket", Flags: external + nodeIP + providers, Fields: systemd + `cgroupRoot: /
cpuManagerPolicy: none
enableDebuggingHandlers: false
featureGates: {DynamicResourceAllocation: true}
hairpinMode: hairpin-veth
kubeReservedCgroup: /runtime
podPidsLimit: 1048576
protectKernelDefaults: true
staticPodPath: /etc/kubernetes/static-pods/
volumePluginDir: /var/lib/kubelet/plugins/volume/exec
`},
		{Name: "k0s", Flags: runtimeCgroup + "--root-dir=/var/lib/k0s/kubelet --cert-dir=/var/lib/k0s/kubelet/pki --containerd=/run/k0s/containerd.sock", Fields: zeros + `kubeletCgroups: /system.slice/containerd.service
kubeReservedCgroup: system.slice
volumePluginDir: /usr/libexec/k0s/kubelet-plugins/volume/exec
`},
		{Name: "microk8s", Flags: `--root-dir=/var/snap/microk8s/common/var/lib/kubelet --log-dir=/var/snap/microk8s/common/var/log --fail-swap-on=false
			--feature-gates=DevicePlugins=true --container-runtime=remote --container-runtime-endpoint=/run/containerd.sock --containerd=/run/containerd.sock
			--eviction-hard=memory.available<100Mi,nodefs.available<1Gi,imagefs.available<1Gi --anonymous-auth=false --read-only-port=0
			--node-labels=microk8s.io/cluster=true,node.kubernetes.io/microk8s-controlplane=microk8s-controlplane`},
		// Without the feature gates and the node-role label that only OpenShift's own kubelet accepts.
		{Name: "openshift", Flags: bootstrap + `--container-runtime-endpoint=/var/run/crio/crio.sock --runtime-cgroups=/system.slice/crio.service
			--minimum-container-ttl-duration=6m0s --volume-plugin-dir=/etc/kubernetes/kubelet-plugins/volume/exec --cloud-provider= --node-ip=
			--provider-id= --pod-infra-container-image=example.test/pause --system-reserved=cpu=500m,memory=1Gi`, Fields: systemd + staticPods + `cgroupRoot: /
containerLogMaxSize: 50Mi
enableSystemLogQuery: true
podPidsLimit: 4096
systemCgroups: /system.slice
`},
	})
}
