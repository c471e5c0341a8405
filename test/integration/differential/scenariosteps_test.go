//go:build full

package differential

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/uuid"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A side is a scenario on one node.
type side struct {
	scenario
	t    *testing.T
	host *podHost
	dir  string // the containers' /host

	pod       *v1.Pod            // as last seen in the API; nil if it was not there
	processes map[string]process // the last one seen of each container
	isRemoved bool               // the last step has begun

	kept          map[string]process // the containers that must survive; see [step.keepsContainers]
	lastFacts     facts              // of the last comparison
	inherited     facts              // the last facts before a switch; nil without one
	awaitsStatus  bool               // an outage has begun, and the next kubelet has not reported the pod yet
	restartCounts map[string]int32   // the last one seen of each container
	fallenCount   error              // set for good if Holdfast has lowered a restart count
}

// newSide creates what the scenario's pod may refer to. The pod is deleted when t ends.
func newSide(t *testing.T, host *podHost, sc scenario) *side {
	t.Helper()
	s := &side{scenario: sc, t: t, host: host, dir: host.Instance.Path("scenarios", sc.name), processes: map[string]process{}, restartCounts: map[string]int32{}}
	testkit.Must(t, os.MkdirAll(s.dir, 0o755))
	testkit.Must(t, os.Chmod(s.dir, 0o777)) // the containers run as various users
	testkit.Must(t, s.write("journal", ""))
	testkit.Must(t, s.write("ready", ""))
	testkit.Must(t, s.putObjects(sc.name, 1))
	if strings.Contains(strings.Join(sc.specs, ""), ownImage) {
		s.importOwnImage()
	}

	t.Cleanup(func() {
		if !s.isRemoved { // a step has failed, and the other scenarios need the resources
			_ = s.delete(context.WithoutCancel(t.Context()), new(int64(1)))
		}
	})
	return s
}

// act performs a step's action.
func (s *side) act(st step) error {
	switch {
	case st.keepsContainers && st.outage != "":
		s.kept = maps.Clone(s.processes)
		maps.DeleteFunc(s.kept, func(_ string, p process) bool { return !p.isAlive() })
	case !st.keepsContainers && (st.do != nil || st.outage != ""):
		s.kept = nil
	}
	if st.outage != "" {
		if err := s.noteOutage(st.outage); err != nil {
			return err
		}
	}
	if st.do == nil {
		return nil
	}
	return st.do(s)
}

func (s *side) pods() corev1.PodInterface { return s.host.Admin.CoreV1().Pods(s.host.Name) }

// podName returns the name of the pod, or of its mirror.
func (s *side) podName() string {
	if s.isStatic {
		return s.name + "-" + s.host.Name
	}
	return s.name
}

func (s *side) manifest() string { return filepath.Join(s.host.ManifestDir(), s.name+".json") }

// write writes a file in the containers' /host.
func (s *side) write(name, text string) error {
	path := filepath.Join(s.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		return err
	}
	return os.Chmod(path, 0o666)
}

func (s *side) create() error {
	pod, err := s.scenario.pod(s.dir)
	if err != nil {
		return err
	}
	pod.Namespace = s.host.Name
	if s.isStatic {
		// Upstream restarts a static pod that Holdfast has started, unless the manifest sets the UID.
		if slices.Contains(s.outages(), kubeletSwitch) {
			pod.UID = uuid.NewUUID()
		}
		data, err := json.Marshal(pod)
		if err != nil {
			return err
		}
		return atomicfile.Write(s.manifest(), append(data, '\n'), 0o644)
	}

	pod.Spec.NodeName = s.host.Name
	pod.Finalizers = []string{"holdfast.dev/test"} // keeps the last status readable
	_, err = s.pods().Create(s.t.Context(), pod, metav1.CreateOptions{})
	return err
}

func (s *side) delete(ctx context.Context, grace *int64) error {
	if s.isStatic {
		return os.Remove(s.manifest())
	}
	return s.pods().Delete(ctx, s.name, metav1.DeleteOptions{GracePeriodSeconds: grace})
}

// putObjects creates or replaces a ConfigMap and a Secret.
func (s *side) putObjects(name string, version int) error {
	ctx, meta := s.t.Context(), metav1.ObjectMeta{Name: name}
	data := map[string]string{"key": fmt.Sprint("value ", version), "a.b-c": "x\ny", "1st": "$(A)", "EMPTY": "", fmt.Sprint("only", version): "z"}
	configMap, secret := &v1.ConfigMap{ObjectMeta: meta, Data: data}, &v1.Secret{ObjectMeta: meta, StringData: data}
	configMaps, secrets := s.host.Admin.CoreV1().ConfigMaps(s.host.Name), s.host.Admin.CoreV1().Secrets(s.host.Name)

	_, errConfigMap := configMaps.Create(ctx, configMap, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(errConfigMap) {
		_, errConfigMap = configMaps.Update(ctx, configMap, metav1.UpdateOptions{})
	}
	_, errSecret := secrets.Create(ctx, secret, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(errSecret) {
		_, errSecret = secrets.Update(ctx, secret, metav1.UpdateOptions{})
	}
	return errors.Join(errConfigMap, errSecret)
}

// signal sends a signal that ends a process, and waits for that. It does nothing if the process has already exited.
func (s *side) signal(p process, signal syscall.Signal) error {
	if !p.isAlive() {
		return nil
	}
	if err := syscall.Kill(p.pid, signal); err != nil {
		return err
	}
	testkit.Until(s.t, "the process has exited", func() bool { return !p.isAlive() })
	return nil
}

// Every scenario ends with these steps.
var (
	readSummary = step{name: "read the Summary", hasSummary: true}
	remove      = step{name: "delete", do: func(s *side) error {
		s.isRemoved = true
		return s.delete(s.t.Context(), nil)
	}}
)

// until returns the step with [step.want] set.
func (st step) until(want string) step {
	st.want = want
	return st
}

// untilEvent returns the step with [step.event] set.
func (st step) untilEvent(reason string) step {
	st.event = reason
	return st
}

// stuckAt returns the step for a pod that does not come to rest.
func (st step) stuckAt(want string) step {
	st.isUnsettled = true
	return st.until(want)
}

// terminate begins a deletion that lasts until the containers exit.
var terminate = step{name: "terminate", do: func(s *side) error { return s.delete(s.t.Context(), new(int64(3600))) }}

func exit(container string, code int) step {
	return step{name: fmt.Sprintf("exit %s with %d", container, code), do: func(s *side) error {
		if err := s.write(container+".exit", fmt.Sprint(code)); err != nil {
			return err
		}
		return s.signal(s.processes[container], syscall.SIGUSR1)
	}}
}

var killSandbox = step{name: "kill the sandbox", do: func(s *side) error {
	return s.signal(s.host.process(s.processes["main"].sandbox), syscall.SIGKILL)
}}

// removeFile removes a file of /host. Readiness probes check "ready", and liveness probes "CONTAINER.alive".
func removeFile(name string) step {
	return step{name: "remove " + name, do: func(s *side) error { return os.RemoveAll(filepath.Join(s.dir, name)) }}
}

// fill writes 3 MiB into a file of the container "main".
func fill(path string) step {
	return step{name: "fill " + path, do: func(s *side) error {
		if p := s.processes["main"]; p.isAlive() {
			return os.WriteFile(p.path("root"+path), make([]byte, 3*mib), 0o600)
		}
		return nil
	}}
}

// patch applies a strategic merge patch, in YAML, to the pod or to one of its subresources. It leaves a finished pod alone.
func patch(text string, subresource ...string) step {
	return step{name: strings.TrimSpace("patch " + text + " " + strings.Join(subresource, "")), do: func(s *side) error {
		data, err := yaml.YAMLToJSON([]byte(text))
		if err != nil || hasFinished(s.pod) {
			return err
		}
		_, err = s.pods().Patch(s.t.Context(), s.name, types.StrategicMergePatchType, data, metav1.PatchOptions{}, subresource...)
		return err
	}}
}

func setImage(tag string) step {
	return patch(`{spec: {containers: [{name: main, image: "` + workloadImage + tag + `"}]}}`)
}

func resizeMain(resources string) step {
	return patch("{spec: {containers: [{name: main, resources: "+resources+"}]}}", "resize")
}

// putObjects writes a version of the ConfigMap and the Secret whose name is the scenario's with a suffix.
func putObjects(suffix string, version int) step {
	return step{name: fmt.Sprintf("put version %d of NAME%s", version, suffix), do: func(s *side) error { return s.putObjects(s.name+suffix, version) }}
}

var deleteConfigMap = step{name: "delete the ConfigMap", do: func(s *side) error {
	return s.host.Admin.CoreV1().ConfigMaps(s.host.Name).Delete(s.t.Context(), s.name, metav1.DeleteOptions{})
}}
