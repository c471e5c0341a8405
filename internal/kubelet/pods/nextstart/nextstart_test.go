package nextstart

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/configuse"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func decode[T any](t *testing.T, text string) *T {
	t.Helper()
	value := new(T)
	if err := yaml.UnmarshalStrict([]byte(text), value); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return value
}

// runningPod returns a pod with one container, "c".
func runningPod(t *testing.T, meta, container, spec string) *v1.Pod {
	t.Helper()
	pod := decode[v1.Pod](t, fmt.Sprintf("{metadata: {%s}, spec: {containers: [{name: c, %s}], %s}, status: {phase: Running}}", meta, container, spec))
	pod.Name = cmp.Or(pod.Name, "p")
	pod.UID = types.UID(pod.Name)
	pod.Spec.RestartPolicy = cmp.Or(pod.Spec.RestartPolicy, v1.RestartPolicyAlways)
	pod.Spec.Containers[0].Image = cmp.Or(pod.Spec.Containers[0].Image, "app:1")
	return pod
}

// testNode returns a node on which whatever is named "gone" is missing, and whatever is named
// "unknown" cannot be read. Its ConfigMaps have the key k, with the given value.
func testNode(t *testing.T, value string) Node {
	t.Helper()
	isGone := func(name string) bool { return strings.Contains(name, "gone") }
	return Node{
		Admission: podadmit.Node{Node: decode[v1.Node](t, `{metadata: {labels: {zone: a}},
			status: {allocatable: {pods: 10, cpu: 1}}}`)},
		Handlers: []v1.NodeRuntimeHandler{{Name: "crun"}, {Name: "broken"}},
		Object: func(ref podvolumes.Ref) (runtime.Object, error) {
			switch {
			case isGone(ref.Name):
				return nil, apierrors.NewNotFound(v1.Resource("objects"), ref.Name)
			case ref.Name == "unknown":
				return nil, errors.New("the API is down")
			case ref.Kind == podvolumes.RefRuntimeClass:
				return &nodev1.RuntimeClass{Handler: ref.Name}, nil
			default:
				return &v1.ConfigMap{Data: map[string]string{"k": value}}, nil
			}
		},
		Image: func(ref string) (*runtimeapi.Image, error) {
			switch {
			case isGone(ref):
				return nil, nil
			case strings.Contains(ref, "unknown"):
				return nil, errors.New("the runtime is down")
			default:
				return &runtimeapi.Image{}, nil
			}
		},
		NeedsPullSecret: func(ref string, _ *runtimeapi.Image) bool { return ref == "private:1" },
		CheckHandler: func(name string) error {
			if name == "broken" {
				return errors.New("its program is missing")
			}
			return nil
		},
		HostPathMissing: isGone,
		ProfileMissing:  isGone,
		Status: func(types.UID) *observed.Status {
			return &observed.Status{Containers: []observed.ContainerStatus{{Name: "c", ImageRef: "sha256:1"}}}
		},
		FingerprintKey: func() []byte { return []byte("key") },
	}
}

func TestObstacles(t *testing.T) {
	const (
		goneSecret = "envFrom: [{secretRef: {name: gone}}]"
		token      = "volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: t}}]}}]"
		mount      = "volumeMounts: [{name: v}, {name: w}]"
		profile    = "securityContext: {seccompProfile: {type: Localhost, localhostProfile: gone.json}}"
	)
	for name, tc := range map[string]struct{ meta, container, spec, want string }{
		"healthy":                  {},
		"Secret":                   {container: goneSecret, want: "Secret gone does not exist"},
		"key of an init container": {spec: "initContainers: [{name: i, image: app, env: [{name: V, valueFrom: {configMapKeyRef: {name: a, key: x}}}]}]", want: "ConfigMap a has no key x"},
		"never starts again":       {container: goneSecret, spec: "restartPolicy: Never"},
		"is replaced":              {meta: "ownerReferences: [{kind: Job, controller: true}]", container: goneSecret, spec: "restartPolicy: Never", want: "Secret gone"},
		"ServiceAccount":           {container: mount, spec: "serviceAccountName: gone, " + token, want: "ServiceAccount gone does not exist"},
		"account without a token":  {spec: "serviceAccountName: gone"},
		"unused token":             {spec: "serviceAccountName: gone, " + token},
		"unused volumes":           {spec: "volumes: [{name: a, secret: {secretName: gone}}, {name: b, hostPath: {path: /gone, type: File}}, {name: c, image: {reference: gone}}]"},

		"loaded image":              {container: "image: 'gone:1', imagePullPolicy: Never", want: "gone:1 is no longer on the node: "},
		"pulled image":              {container: "image: 'gone:1'", want: "its registry may be unavailable"},
		"image of the last run":     {container: "image: 'gone:1', imagePullPolicy: Always"},
		"image volume":              {container: mount, spec: "volumes: [{name: v, image: {reference: 'gone:1'}}]", want: "gone:1 is no longer"},
		"image of two containers":   {container: "image: 'gone:1'", spec: "initContainers: [{name: i, image: 'gone:1'}]", want: "gone:1 is no longer"},
		"runtime does not respond":  {container: "image: 'unknown:1'"},
		"pull secret":               {container: "image: 'private:1'", spec: "imagePullSecrets: [{name: gone}]", want: "Secret gone, which grants access"},
		"another pull secret":       {container: "image: 'private:1'", spec: "imagePullSecrets: [{name: gone}, {name: a}]"},
		"pull secret, public image": {spec: "imagePullSecrets: [{name: gone}]"},

		"working handler": {spec: "runtimeClassName: crun"},
		"RuntimeClass":    {spec: "runtimeClassName: gone", want: "RuntimeClass gone does not exist"},
		"unknown class":   {spec: "runtimeClassName: unknown"},
		"handler":         {spec: "runtimeClassName: kata", want: "has no handler kata"},
		"program":         {spec: "runtimeClassName: broken", want: "its program is missing"},

		"device":                  {container: mount, spec: "volumes: [{name: v, hostPath: {path: /dev/gone, type: CharDevice}}]", want: "hostPath /dev/gone"},
		"device without a type":   {container: mount, spec: "volumes: [{name: v, hostPath: {path: /dev/gone}}]", want: "hostPath /dev/gone"},
		"socket":                  {container: mount, spec: "volumes: [{name: v, hostPath: {path: /run/gone.sock}}]", want: "hostPath /run/gone.sock"},
		"socket as a subPath":     {container: "volumeMounts: [{name: v, subPath: gone.sock}]", spec: "volumes: [{name: v, hostPath: {path: /run, type: Directory}}]", want: "hostPath /run/gone.sock"},
		"socket of a sidecar":     {container: "volumeMounts: [{name: v, subPath: gone.sock}]", spec: "initContainers: [{name: i, image: app, volumeMounts: [{name: v}]}], volumes: [{name: v, hostPath: {path: /run}}]"},
		"directory like a socket": {container: mount, spec: "volumes: [{name: v, hostPath: {path: /run/gone.sock, type: DirectoryOrCreate}}]"},
		"path that is created":    {container: mount, spec: "volumes: [{name: v, hostPath: {path: /gone, type: DirectoryOrCreate}}, {name: w, hostPath: {path: /gone}}]"},
		"seccomp profile":         {spec: profile, want: "seccomp profile gone.json"},
		"profile is overridden":   {container: "securityContext: {seccompProfile: {type: RuntimeDefault}}", spec: profile},

		"label":                  {spec: "nodeSelector: {zone: b}", want: "didn't match Pod's node affinity/selector"},
		"sysctl":                 {spec: "securityContext: {sysctls: [{name: net.core.somaxconn, value: '1'}]}", want: "net.core.somaxconn"},
		"device plugin restarts": {container: "resources: {requests: {example.com/gpu: 1}}"},
	} {
		t.Run(name, func(t *testing.T) {
			got := Problems(t.Context(), testNode(t, "1"), []*v1.Pod{runningPod(t, tc.meta, tc.container, tc.spec)})
			if tc.want == "" && len(got) == 0 {
				return
			}
			if tc.want == "" || len(got) != 1 || !strings.Contains(got[0].Message, tc.want) {
				t.Fatalf("got %v, want %q", got, tc.want)
			}
			if p := got[0]; p.Code != health.WouldNotRestart || p.IsError() || p.Hint == "" {
				t.Errorf("got %#v, want a warning with a remedy", p)
			}
		})
	}
}

func TestCapacity(t *testing.T) {
	pod := func(name, created, spec string) *v1.Pod {
		return runningPod(t, fmt.Sprintf("name: %s, creationTimestamp: '%s-01-01T00:00:00Z'", name, created), "resources: {requests: {cpu: 600m}}", spec)
	}
	pending := pod("pending", "2024", "")
	pending.Status.Phase = v1.PodPending
	for name, tc := range map[string]struct {
		pods []*v1.Pod
		want string
	}{
		"the newer pod does not fit":  {[]*v1.Pod{pod("new", "2026", ""), pod("old", "2025", "")}, "new"},
		"a critical pod preempts":     {[]*v1.Pod{pod("new", "2026", "priority: 2000001000"), pod("old", "2025", "")}, "old"},
		"a pending pod is no witness": {[]*v1.Pod{pending, pod("old", "2025", "")}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var got []string
			for _, p := range Problems(t.Context(), testNode(t, "1"), tc.pods) {
				got = append(got, p.Object.Name)
			}
			if strings.Join(got, " ") != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestOutdatedConfig(t *testing.T) {
	const envFrom = "envFrom: [{configMapRef: {name: a}}]"
	for name, tc := range map[string]struct {
		container, spec, value string
		state                  observed.State
		want                   health.Code
	}{
		"unchanged":            {container: envFrom, value: "1", state: observed.Running},
		"changed":              {container: envFrom, value: "2", state: observed.Running, want: health.ConfigOutdated},
		"container is down":    {container: envFrom, value: "2", state: observed.Exited},
		"finished init":        {spec: "initContainers: [{name: i, image: app, " + envFrom + "}]", value: "2", state: observed.Exited, want: health.ConfigOutdated},
		"runs to completion":   {container: envFrom, spec: "restartPolicy: OnFailure", value: "2", state: observed.Running},
		"a restart would harm": {container: envFrom, spec: "runtimeClassName: gone", value: "2", state: observed.Running, want: health.WouldNotRestart},
		"nothing is read once": {value: "2", state: observed.Running},
	} {
		t.Run(name, func(t *testing.T) {
			pod := runningPod(t, "", tc.container, tc.spec)
			c := &append(pod.Spec.InitContainers, pod.Spec.Containers...)[0]
			n := testNode(t, tc.value)
			fingerprint := configuse.Fingerprint(pod, c, testNode(t, "1").Object, n.FingerprintKey)
			n.Status = func(types.UID) *observed.Status {
				return &observed.Status{Containers: []observed.ContainerStatus{{Name: c.Name, State: tc.state, ConfigFingerprint: fingerprint}}}
			}
			var got health.Code
			for _, p := range Problems(t.Context(), n, []*v1.Pod{pod}) {
				got += p.Code
			}
			if got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}
