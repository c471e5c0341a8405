//go:build full

package differential

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/cri"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/test/fakes/csidriver"
	"github.com/holdfast-dev/holdfast/test/fakes/deviceplugin"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

const (
	csiName    = "disk.example.com"
	deviceName = "example.com/gpu"
)

// A swap is a node whose kubelet is replaced, with its workload.
type swap struct {
	*joined.Node
	t       *testing.T
	runtime *cri.Runtime
	csi     *csidriver.Driver
	devices *deviceplugin.Plugin
	disks   []string // unused block devices

	round   int                // the value that awaitUpdate last set
	written map[podFile]string // how each file must begin
}

// A podFile is a path in a pod's container.
type podFile struct{ pod, path string }

func newSwap(t *testing.T) *swap {
	t.Helper()
	s := &swap{t: t, written: map[podFile]string{}}
	for range 4 { // before the node, so that they are detached after it has stopped
		s.disks = append(s.disks, testenv.LoopDevice(t, 1<<20))
	}
	s.csi = csidriver.New(csidriver.Config{Name: csiName, Dir: t.TempDir(), Mount: true})
	s.Node = joined.Start(t, joined.Config{})
	conn, err := cri.Dial("unix://" + s.Instance.Run("containerd.sock"))
	testkit.Must(t, err)
	t.Cleanup(func() { testkit.Must(t, conn.Close()) })
	s.runtime = cri.New(conn, cri.Config{})
	_, err = s.Admin.CoreV1().ConfigMaps(metav1.NamespaceDefault).Create(t.Context(), &v1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "settings"}, Data: map[string]string{"fixed": "as created"},
	}, metav1.CreateOptions{})
	testkit.Must(t, err)
	return s
}

// startPlugins starts a CSI driver and a device plugin, which outlive the kubelets.
func (s *swap) startPlugins() {
	s.t.Helper()
	_, err := s.Admin.StorageV1().CSIDrivers().Create(s.t.Context(), &storagev1.CSIDriver{
		ObjectMeta: metav1.ObjectMeta{Name: csiName}, Spec: storagev1.CSIDriverSpec{AttachRequired: new(false)},
	}, metav1.CreateOptions{})
	testkit.Must(s.t, err)
	s.csi.Serve(s.t)
	s.csi.Announce(s.t, s.Instance.Path("kubelet", "plugins_registry"))
	s.devices = deviceplugin.New(deviceplugin.Config{
		Dir: s.Instance.Path("kubelet", "device-plugins"), Resource: deviceName, Devices: []string{"a", "b", "c"},
		// A kubelet that has lost an allocation hands out that device again.
		Prefer: func(available, _ []string, count int) []string {
			return slices.Sorted(slices.Values(available))[:count]
		},
	})
	testkit.Run(s.t, s.devices.Run)
}

// kubeadmManifest has the shape of the manifests that kubeadm writes.
const kubeadmManifest = `apiVersion: v1
kind: Pod
metadata:
  annotations: {kubeadm.kubernetes.io/etcd.advertise-client-urls: "https://192.0.2.1:2379"}
  creationTimestamp: null
  labels: {component: etcd, tier: control-plane}
  name: etcd
  namespace: default
spec:
  containers:
  - name: main
    image: %s
    imagePullPolicy: IfNotPresent
    args: [sleep, forever]
    ports: [{containerPort: 2381, name: probe-port, protocol: TCP}]
    resources: {requests: {cpu: 0.1, memory: 100Mi}}
    volumeMounts: [{mountPath: /data, name: data}]
  hostNetwork: true
  priority: 2000001000
  priorityClassName: system-node-critical
  securityContext: {seccompProfile: {type: RuntimeDefault}}
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, hostPath: {path: %s, type: DirectoryOrCreate}}]
status: {}
`

const plainManifest = `{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "plain", "labels": {}},
"spec": {"containers": [{"name": "main", "image": %q, "imagePullPolicy": "Never", "args": ["sleep", "forever"], "env": []}]}}`

func (s *swap) writeStaticPods() {
	s.t.Helper()
	for name, content := range map[string]string{
		"etcd.yaml":  fmt.Sprintf(kubeadmManifest, joined.Image, s.Instance.Path("etcd")),
		"plain.json": fmt.Sprintf(plainManifest, joined.Image),
	} {
		testkit.Must(s.t, os.WriteFile(filepath.Join(s.ManifestDir(), name), []byte(content), 0o600))
	}
}

// runGeneration starts one pod of each kind, and writes to their volumes.
func (s *swap) runGeneration(name string) {
	s.t.Helper()
	volumes := s.volumePod(name)
	pods := []*v1.Pod{volumes, s.devicePod(name), s.usersPod(name), s.resizablePod(name)}
	for _, pod := range pods {
		s.Create(pod)
	}
	for _, pod := range pods {
		s.AwaitPodReady(pod.Name)
	}
	for _, path := range []string{"/disk/file", "/memory/file", "/part/file", "/local/file", "/csi/file", "/local-part/file", "/csi-part/file", "/dev/local-block", "/dev/csi-block"} {
		text := path + " of " + name
		file, err := s.path(volumes.Name, path)
		testkit.Must(s.t, err)
		testkit.Must(s.t, os.WriteFile(file, []byte(text), 0o644))
		s.written[podFile{volumes.Name, path}] = text
	}
	s.written[podFile{volumes.Name, "/fixed"}] = "as created"
}

// pod returns a pod with the volumes that awaitUpdate watches.
func (s *swap) pod(name string) *v1.Pod {
	pod := joined.Pod(name)
	mount(pod, "settings", v1.VolumeSource{ConfigMap: &v1.ConfigMapVolumeSource{LocalObjectReference: v1.LocalObjectReference{Name: "settings"}}})
	mount(pod, "live", v1.VolumeSource{Projected: &v1.ProjectedVolumeSource{Sources: []v1.VolumeProjection{
		{ServiceAccountToken: &v1.ServiceAccountTokenProjection{Path: "token"}},
		{DownwardAPI: &v1.DownwardAPIProjection{Items: []v1.DownwardAPIVolumeFile{
			{Path: "round", FieldRef: &v1.ObjectFieldSelector{FieldPath: "metadata.annotations['round']"}},
		}}},
	}}})
	return pod
}

// mount adds a volume to a pod, at /NAME.
func mount(pod *v1.Pod, name string, source v1.VolumeSource) {
	c := &pod.Spec.Containers[0]
	c.VolumeMounts = append(c.VolumeMounts, v1.VolumeMount{Name: name, MountPath: "/" + name})
	pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: name, VolumeSource: source})
}

func (s *swap) volumePod(generation string) *v1.Pod {
	s.t.Helper()
	pod := s.pod(generation + "-volumes")
	pod.Spec.SecurityContext = &v1.PodSecurityContext{FSGroup: new(int64(2000))}
	pod.Spec.InitContainers = joined.Pod("", "exit", "0").Spec.Containers
	pod.Spec.InitContainers[0].Name = "init"
	mount(pod, "disk", v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}})
	mount(pod, "memory", v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{Medium: v1.StorageMediumMemory}})
	c := &pod.Spec.Containers[0]
	c.VolumeMounts = append(c.VolumeMounts,
		v1.VolumeMount{Name: "disk", SubPath: "part", MountPath: "/part"},
		v1.VolumeMount{Name: "settings", SubPath: "fixed", MountPath: "/fixed"})

	local := func(path string) v1.PersistentVolumeSource {
		return v1.PersistentVolumeSource{Local: &v1.LocalVolumeSource{Path: path}}
	}
	csi := func(handle string) v1.PersistentVolumeSource {
		return v1.PersistentVolumeSource{CSI: &v1.CSIPersistentVolumeSource{Driver: csiName, VolumeHandle: handle}}
	}
	dir, device := s.Instance.Path(generation+"-local"), s.csi.Data(generation+"-block")
	testkit.Must(s.t, errors.Join(os.Mkdir(dir, 0o755), os.MkdirAll(filepath.Dir(device), 0o755), os.Symlink(s.disks[0], device)))
	mount(pod, "local", s.claim(generation+"-local", v1.PersistentVolumeFilesystem, local(dir)))
	mount(pod, "csi", s.claim(generation+"-csi", v1.PersistentVolumeFilesystem, csi(generation)))
	// Upstream looks for the mount of a claim's subPath under the name of the PersistentVolume, which is not the pod's name for it.
	c.VolumeMounts = append(c.VolumeMounts,
		v1.VolumeMount{Name: "local", SubPath: "part", MountPath: "/local-part"},
		v1.VolumeMount{Name: "csi", SubPath: "deep/part", MountPath: "/csi-part"})
	for name, source := range map[string]v1.PersistentVolumeSource{"csi-block": csi(generation + "-block"), "local-block": local(s.disks[1])} {
		c.VolumeDevices = append(c.VolumeDevices, v1.VolumeDevice{Name: name, DevicePath: "/dev/" + name})
		pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: name, VolumeSource: s.claim(generation+"-"+name, v1.PersistentVolumeBlock, source)})
	}
	s.disks = s.disks[2:]
	return pod
}

// claim creates a PersistentVolume and its claim.
func (s *swap) claim(name string, mode v1.PersistentVolumeMode, source v1.PersistentVolumeSource) v1.VolumeSource {
	s.t.Helper()
	size, once := v1.ResourceList{v1.ResourceStorage: resource.MustParse("1Mi")}, []v1.PersistentVolumeAccessMode{v1.ReadWriteOnce}
	_, err := s.Admin.CoreV1().PersistentVolumes().Create(s.t.Context(), &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: v1.PersistentVolumeSpec{
			Capacity: size, AccessModes: once, VolumeMode: &mode, PersistentVolumeSource: source,
			NodeAffinity: &v1.VolumeNodeAffinity{Required: &v1.NodeSelector{NodeSelectorTerms: []v1.NodeSelectorTerm{{
				MatchExpressions: []v1.NodeSelectorRequirement{{Key: v1.LabelHostname, Operator: v1.NodeSelectorOpIn, Values: []string{s.Name}}},
			}}}},
		},
	}, metav1.CreateOptions{})
	testkit.Must(s.t, err)
	_, err = s.Admin.CoreV1().PersistentVolumeClaims(metav1.NamespaceDefault).Create(s.t.Context(), &v1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: v1.PersistentVolumeClaimSpec{
			AccessModes: once, VolumeMode: &mode, StorageClassName: new(""), VolumeName: name, Resources: v1.VolumeResourceRequirements{Requests: size},
		},
	}, metav1.CreateOptions{})
	testkit.Must(s.t, err)
	return v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
}

func (s *swap) usersPod(generation string) *v1.Pod {
	pod := s.pod(generation + "-users")
	pod.Spec.HostUsers = new(false)
	return pod
}

func (s *swap) devicePod(generation string) *v1.Pod {
	pod := s.pod(generation + "-device")
	pod.Spec.Containers[0].Resources.Limits = v1.ResourceList{deviceName: resource.MustParse("1")}
	return pod
}

func (s *swap) resizablePod(generation string) *v1.Pod {
	pod := s.pod(generation + "-resized")
	c := &pod.Spec.Containers[0]
	c.Resources.Limits = v1.ResourceList{v1.ResourceCPU: resource.MustParse("100m"), v1.ResourceMemory: resource.MustParse("64Mi")}
	c.ResizePolicy = []v1.ContainerResizePolicy{{ResourceName: v1.ResourceMemory, RestartPolicy: v1.RestartContainer}}
	return pod
}

// apiPods returns the pods other than mirrors.
func (s *swap) apiPods() []v1.Pod {
	s.t.Helper()
	pods, err := s.Admin.CoreV1().Pods(metav1.NamespaceDefault).List(s.t.Context(), metav1.ListOptions{})
	testkit.Must(s.t, err)
	return slices.DeleteFunc(pods.Items, func(pod v1.Pod) bool { return staticpod.IsMirror(&pod) })
}

// path returns the host's path to a path in a pod's container. The parent of the container's root is
// its directory in /proc.
func (s *swap) path(pod, path string) (string, error) {
	ctx := s.t.Context()
	all, err := s.Containers(ctx)
	i := slices.IndexFunc(all, func(c joined.Container) bool { return c.Pod.Name == pod && c.Name == "main" && c.Running })
	if i < 0 {
		return "", errors.Join(err, fmt.Errorf("pod %s is not running", pod))
	}
	layout, err := s.runtime.ContainerLayout(ctx, all[i].ID)
	return filepath.Join("/proc", fmt.Sprint(layout.PID), "root", path), err
}

// read returns the beginning of a file, as a pod's container sees it.
func (s *swap) read(pod, path string) (string, error) {
	path, err := s.path(pod, path)
	if err != nil {
		return "", err
	}
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	data, err := io.ReadAll(io.LimitReader(file, 4<<10))
	return string(data), err
}

// readAll reads a file in each pod of the API.
func (s *swap) readAll(path string) map[string]string {
	s.t.Helper()
	all := map[string]string{}
	for _, pod := range s.apiPods() {
		text, err := s.read(pod.Name, path)
		testkit.Must(s.t, err)
		all[pod.Name] = text
	}
	return all
}
