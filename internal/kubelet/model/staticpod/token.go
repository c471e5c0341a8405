package staticpod

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// The values that the ServiceAccount admission plugin uses.
const (
	tokenVolumePrefix = "kube-api-access-"
	tokenMountPath    = "/var/run/secrets/kubernetes.io/serviceaccount"
	tokenSeconds      = 3607 // marks a token requested by admission, not by a user
	rootCAConfigMap   = "kube-root-ca.crt"
)

// AddToken adds the service account token volume and its mounts to a static pod that names a
// service account, as admission does for API pods. It modifies pod. It does nothing if automounting
// is disabled, and skips containers that have their own mount at that path. The volume name is
// derived from the pod's UID, so it is stable.
func AddToken(pod *corev1.Pod) {
	spec := &pod.Spec
	disabled := spec.AutomountServiceAccountToken != nil && !*spec.AutomountServiceAccountToken
	if spec.ServiceAccountName == "" || disabled {
		return
	}

	suffix := string(pod.UID[max(0, len(pod.UID)-5):])
	name := tokenVolumePrefix + strings.ToLower(suffix)
	hasVolume := false
	if i := slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool { return strings.HasPrefix(v.Name, tokenVolumePrefix) }); i >= 0 {
		name = spec.Volumes[i].Name
		hasVolume = true
	}

	mounted := false
	for _, containers := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for i := range containers {
			if mountToken(&containers[i], name) {
				mounted = true
			}
		}
	}
	if mounted && !hasVolume {
		spec.Volumes = append(spec.Volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{Projected: tokenSource()}})
	}
}

// mountToken adds the token mount unless the container has a mount at that path. It reports whether it
// added the mount.
func mountToken(c *corev1.Container, volume string) bool {
	if slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == tokenMountPath }) {
		return false
	}
	c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: volume, ReadOnly: true, MountPath: tokenMountPath})
	return true
}

func tokenSource() *corev1.ProjectedVolumeSource {
	seconds := int64(tokenSeconds)
	mode := corev1.ProjectedVolumeSourceDefaultMode
	return &corev1.ProjectedVolumeSource{
		DefaultMode: &mode,
		Sources: []corev1.VolumeProjection{
			{ServiceAccountToken: &corev1.ServiceAccountTokenProjection{Path: "token", ExpirationSeconds: &seconds}},
			{ConfigMap: &corev1.ConfigMapProjection{
				LocalObjectReference: corev1.LocalObjectReference{Name: rootCAConfigMap},
				Items:                []corev1.KeyToPath{{Key: "ca.crt", Path: "ca.crt"}},
			}},
			{DownwardAPI: &corev1.DownwardAPIProjection{Items: []corev1.DownwardAPIVolumeFile{{
				Path:     "namespace",
				FieldRef: &corev1.ObjectFieldSelector{APIVersion: "v1", FieldPath: "metadata.namespace"},
			}}}},
		},
	}
}
