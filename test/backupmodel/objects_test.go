package backupmodel

import (
	"encoding/json"
	"fmt"
	"path"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// deployment returns the application's workload. Its container has the i-th mount at /vI.
func (a *app) deployment() *appsv1.Deployment {
	labels := map[string]string{"app": a.name}
	pod := corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels, Annotations: map[string]string{}}}
	container := corev1.Container{Name: "main", Image: "holdfast.local/demo:latest", Args: []string{"sleep", "forever"}}
	volumes := map[string]string{} // the volume for each name of an item
	for i, m := range a.mounts {
		at := fmt.Sprint("v", i)
		if volumes[m.name] == "" {
			volumes[m.name] = at
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: at, VolumeSource: m.volumeSource()})
		}
		if m.kind == excluded {
			pod.Annotations["backup.holdfast.dev/"+at] = "exclude"
		}
		container.VolumeMounts = append(container.VolumeMounts,
			corev1.VolumeMount{Name: volumes[m.name], MountPath: "/" + at, SubPath: m.subPath, ReadOnly: m.readOnly})
	}
	pod.Spec.Containers = []corev1.Container{container}
	pod.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: new(int64(a.uid)), RunAsGroup: new(int64(a.uid))}
	return &appsv1.Deployment{
		TypeMeta:   metav1.TypeMeta{APIVersion: "apps/v1", Kind: "Deployment"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: a.name},
		Spec:       appsv1.DeploymentSpec{Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: pod},
	}
}

func (it *item) volumeSource() corev1.VolumeSource {
	if it.isClaim() {
		return corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: path.Base(it.name)}}
	}
	return corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: it.name}}
}

// claimObjects returns a claim, and its PersistentVolume at dir unless that is "".
func claimObjects(name, dir string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
	size := corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("10Mi")}
	modes := []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	claim := &corev1.PersistentVolumeClaim{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "PersistentVolumeClaim"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec:       corev1.PersistentVolumeClaimSpec{AccessModes: modes, Resources: corev1.VolumeResourceRequirements{Requests: size}},
	}
	if dir == "" {
		return claim, nil
	}

	claim.Spec.VolumeName, claim.Spec.StorageClassName = name, new("")
	return claim, &corev1.PersistentVolume{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "PersistentVolume"},
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.PersistentVolumeSpec{
			AccessModes: modes, Capacity: size, PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimRetain,
			PersistentVolumeSource: corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: dir}},
		},
	}
}

// manifestText returns the application's manifest. Its last line differs in each generation, and its objects do not.
func (a *app) manifestText() string {
	objects := []any{a.deployment()}
	for name, dir := range a.claims {
		claim, pv := claimObjects(name, dir)
		objects = append(objects, claim)
		if pv != nil {
			objects = append(objects, pv)
		}
	}

	var text strings.Builder
	for _, object := range objects {
		document, err := json.Marshal(object)
		a.must(err)
		fmt.Fprintf(&text, "---\n%s\n", document)
	}
	fmt.Fprintf(&text, "# generation %d\n", a.generation)
	return text.String()
}
