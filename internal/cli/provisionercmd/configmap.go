package provisionercmd

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/util/sets"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// findConfigMap returns NAMESPACE/NAME of the ConfigMap that the provisioner's pod on a node has mounted.
func findConfigMap(ctx context.Context, client typedv1.CoreV1Interface, node string) (string, error) {
	const remedy = "name the provisioner's ConfigMap with --configmap NAMESPACE/NAME"
	onNode := metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("spec.nodeName", node).String()}
	pods, err := client.Pods(metav1.NamespaceAll).List(ctx, onNode)
	if err != nil {
		return "", fmt.Errorf("list the pods of node %s: %w; %s", node, err, remedy)
	}
	switch names := mountedConfigMaps(pods.Items); len(names) {
	case 0:
		return "", fmt.Errorf("no pod on node %s has a ConfigMap at %s: %s", node, settings.DefaultDir, remedy)
	case 1:
		return names[0], nil
	default:
		return "", fmt.Errorf("the provisioners on node %s use the ConfigMaps %s: %s", node, strings.Join(names, ", "), remedy)
	}
}

// mountedConfigMaps returns NAMESPACE/NAME of the ConfigMaps that pods mount where the provisioner expects its own.
func mountedConfigMaps(pods []v1.Pod) []string {
	names := sets.New[string]()
	for _, pod := range pods {
		for _, volume := range pod.Spec.Volumes {
			isConfigDir := func(m v1.VolumeMount) bool {
				return m.Name == volume.Name && path.Clean(m.MountPath) == settings.DefaultDir
			}
			mounts := func(c v1.Container) bool { return slices.ContainsFunc(c.VolumeMounts, isConfigDir) }
			if volume.ConfigMap != nil && slices.ContainsFunc(pod.Spec.Containers, mounts) {
				names.Insert(pod.Namespace + "/" + volume.ConfigMap.Name)
			}
		}
	}
	return sets.List(names)
}

// readConfigMap parses the ConfigMap NAMESPACE/NAME.
func readConfigMap(ctx context.Context, client typedv1.CoreV1Interface, key string) (_ *settings.Settings, warnings []string, _ error) {
	namespace, name, _ := strings.Cut(key, "/")
	if namespace == "" || name == "" {
		return nil, nil, fmt.Errorf("--configmap %q: want NAMESPACE/NAME", key)
	}
	configMap, err := client.ConfigMaps(namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, nil, fmt.Errorf("get ConfigMap %s: %w", key, err)
	}
	s, warnings, err := settings.Parse(configMap.Data)
	if err != nil {
		return nil, nil, fmt.Errorf("configuration in ConfigMap %s: %w", key, err)
	}
	return s, warnings, nil
}
