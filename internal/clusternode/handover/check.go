package handover

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
)

// CheckStaticPods describes the static pods that Holdfast would start, stop or restart. check
// validates a manifest, and logs is podLogsDir. It changes nothing.
func CheckStaticPods(s *StaticPods, check func(manifest.Document) []manifest.Problem, logs string) (findings []string, err error) {
	set, err := readManifests(s.cfg.Path, check)
	if err != nil {
		return nil, fmt.Errorf("read staticPodPath: %w", err)
	}
	for _, p := range set.Problems {
		findings = append(findings, fmt.Sprintf("a manifest in %s would be rejected: %v", s.cfg.Path, p))
	}

	desired := map[types.UID]bool{}
	for _, d := range set.Documents {
		pod, ok := d.Object.(*v1.Pod)
		if !ok {
			continue
		}
		own, err := staticpod.UID(d.Written, s.cfg.Node, staticpod.SourceFile)
		if err != nil {
			return nil, err
		}
		s.mu.Lock()
		uid := cmp.Or(pod.UID, s.lookupLocked(d, staticpod.SourceFile, own), own)
		s.mu.Unlock()
		desired[uid] = true
		if !exists(criconfig.PodDir(s.cfg.Root, uid)) {
			findings = append(findings, fmt.Sprintf("static pod %s in %s would be started or restarted: no running pod matches this manifest. "+
				"Upstream reads only the first document of a file, and its pods are adopted only from the same minor version", pod.Name, s.location(d, staticpod.SourceFile)))
		}
	}

	if s.cfg.URL != "" {
		return findings, nil // A pod that has no manifest file may come from the URL.
	}
	dirs, err := os.ReadDir(podvolumes.Layout(s.cfg.Root).Pods())
	if err != nil {
		return nil, err
	}

	// The UID of a static pod is a hash in hexadecimal. The UIDs of the API's pods have dashes.
	staticUID := regexp.MustCompile(`^[0-9a-f]{32}$`)
	for _, dir := range dirs {
		if uid := dir.Name(); staticUID.MatchString(uid) && !desired[types.UID(uid)] {
			findings = append(findings, fmt.Sprintf("static pod %s would be stopped: no valid manifest matches it. Holdfast reads only files that end in .yaml, .yml or .json", podName(logs, uid)))
		}
	}
	return findings, nil
}

func readManifests(path string, check func(manifest.Document) []manifest.Problem) (manifestdir.Set, error) {
	if !exists(path) {
		return manifestdir.Set{}, nil
	}
	set, _, err := manifestdir.Read(manifestdir.ReadConfig{Dir: path, AllowFile: true, Parser: manifest.New(), Check: check})
	return set, err
}

// podName returns NAMESPACE/NAME from a pod's log directory, or else its UID.
func podName(logs, uid string) string {
	dirs, _ := filepath.Glob(filepath.Join(logs, "*_*_"+uid)) // the name is only for the message
	if len(dirs) == 0 {
		return "with UID " + uid
	}
	// The directory is named NAMESPACE_NAME_UID.
	namespaceAndName := strings.TrimSuffix(filepath.Base(dirs[0]), "_"+uid)
	return strings.Replace(namespaceAndName, "_", "/", 1)
}

// CheckPods describes the API's pods on a node that use a field or a PersistentVolume that Holdfast
// does not support. It needs only the node's own permissions.
func CheckPods(ctx context.Context, client *kubeapi.Client, node string) (findings []string, err error) {
	pods, err := client.Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("spec.nodeName", node).String()})
	if err != nil {
		return nil, fmt.Errorf("list the pods of node %s: %w", node, err)
	}
	// A wrong node name also yields no pods, and the check would then pass whatever the node runs.
	if len(pods.Items) == 0 {
		if _, err := client.Nodes.Get(ctx, node, metav1.GetOptions{}); err != nil {
			return nil, fmt.Errorf("get node %s: %w: pass the kubelet's --hostname-override and --kubeconfig", node, err)
		}
	}

	for i := range pods.Items {
		pod := &pods.Items[i]
		if staticpod.IsMirror(pod) || pod.Status.Phase == v1.PodSucceeded || pod.Status.Phase == v1.PodFailed {
			continue
		}
		cause, err := unsupported(ctx, client, pod)
		if err != nil {
			return findings, fmt.Errorf("check the volumes of pod %s/%s: %w", pod.Namespace, pod.Name, err)
		}
		if cause != "" {
			findings = append(findings, fmt.Sprintf("pod %s/%s is not supported: %s. Move it to another node", pod.Namespace, pod.Name, cause))
		}
	}
	return findings, nil
}

// unsupported returns why Holdfast cannot run a pod, or "".
func unsupported(ctx context.Context, client *kubeapi.Client, pod *v1.Pod) (cause string, err error) {
	if r := podadmit.Admit(podadmit.Node{}, pod, nil); r != nil && r.Reason == reason.UnsupportedField {
		return r.Message, nil
	}
	for _, v := range pod.Spec.Volumes {
		name := workload.ClaimName(pod, &v)
		if name == "" {
			continue
		}
		claim, err := client.PersistentVolumeClaims(pod.Namespace).Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		if claim.Spec.VolumeName == "" {
			continue
		}
		pv, err := client.PersistentVolumes.Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		if cause := podvolumes.SupportedPV(pv); cause != nil {
			return cause.Error(), nil
		}
	}
	return "", nil
}
