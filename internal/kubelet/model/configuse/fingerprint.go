package configuse

import (
	"bufio"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// A KeyFunc returns the random key of fingerprints. Without the key, a fingerprint does not allow
// anyone to confirm a guess of a secret value. The function is called only for containers that
// read a ConfigMap or Secret at their start.
type KeyFunc func() []byte

// A fingerprint identifies the values that a container has read at its start. The runtime stores its
// JSON form with the container, so it outlives the kubelet's process.
type fingerprint struct {
	// Key identifies the HMAC key of the digests without disclosing it. Digests that were computed with
	// different keys cannot be compared.
	Key string `json:"key"`
	// Digests has a digest for each object that provides a value, by "KIND NAME".
	Digests map[string]string `json:"digests,omitempty"`
}

// Fingerprint identifies the values that a container would read if it started now, and that it never
// reads again: those of its environment and its subPath mounts. It returns "" for a container that
// refers to no ConfigMap or Secret in these ways, and if the state of an object is unknown.
func Fingerprint(pod *v1.Pod, c *v1.Container, get Getter, key KeyFunc) string {
	if !readsOnce(pod, c) {
		return ""
	}
	f, err := newFingerprint(pod, c, get, key())
	if err != nil {
		return ""
	}
	text, err := json.Marshal(f)
	if err != nil {
		return "" // unreachable: strings always encode
	}
	return string(text)
}

// Changed returns the objects, as "KIND NAME", from which a container would now get other values than
// those of its recorded Fingerprint. It returns none if that cannot be determined.
func Changed(recorded string, pod *v1.Pod, c *v1.Container, get Getter, key KeyFunc) []string {
	var atStart fingerprint
	if err := json.Unmarshal([]byte(recorded), &atStart); err != nil {
		return nil
	}
	current, err := newFingerprint(pod, c, get, key())
	if err != nil || current.Key != atStart.Key {
		return nil
	}
	var changed []string
	for object, digest := range atStart.Digests {
		if current.Digests[object] != digest {
			changed = append(changed, object)
		}
	}
	for object := range current.Digests {
		if _, known := atStart.Digests[object]; !known {
			changed = append(changed, object)
		}
	}
	slices.Sort(changed)
	return changed
}

// readsOnce reports whether a container reads a ConfigMap or Secret only at its start: through its
// environment or a subPath mount.
func readsOnce(pod *v1.Pod, c *v1.Container) bool {
	if len(podvolumes.EnvUses(pod, c)) > 0 {
		return true
	}
	return slices.ContainsFunc(c.VolumeMounts, func(m v1.VolumeMount) bool { return len(subPathReferences(pod, m)) > 0 })
}

// subPathReferences returns the references of a mount's volume, if the mount has a subPath.
func subPathReferences(pod *v1.Pod, m v1.VolumeMount) []podvolumes.Use {
	i := slices.IndexFunc(pod.Spec.Volumes, func(v v1.Volume) bool { return v.Name == m.Name })
	if m.SubPath == "" || i < 0 {
		return nil
	}
	return podvolumes.VolumeUses(pod, &pod.Spec.Volumes[i])
}

func newFingerprint(pod *v1.Pod, c *v1.Container, get Getter, key []byte) (fingerprint, error) {
	all, err := variables(pod, c, get)
	if err != nil {
		return fingerprint{}, err
	}
	for _, m := range c.VolumeMounts {
		files, err := subPathFiles(pod, m, get)
		if err != nil {
			return fingerprint{}, err
		}
		maps.Copy(all, files)
	}

	names := map[string][]string{} // by object
	for _, name := range slices.Sorted(maps.Keys(all)) {
		v := all[name]
		object := string(v.from.Kind) + " " + v.from.Name
		names[object] = append(names[object], name)
	}

	// The pod's UID is part of each digest, so that equal values cannot be recognized across pods.
	// The encoding must stay the same, or an upgrade reports every running pod as outdated.
	w := bufio.NewWriter(nil) // hashes a string in pieces, without a copy of the whole
	digest := func(names []string) string {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(pod.UID))
		w.Reset(mac)
		for _, name := range names {
			v := all[name]
			fmt.Fprintf(w, "%q %d ", name, v.size())
			_, _ = w.WriteString(v.text) // A write to a hash never fails.
			_, _ = w.Write(v.data)
		}
		_ = w.Flush()
		return hex.EncodeToString(mac.Sum(nil)[:8])
	}

	f := fingerprint{Key: digest(nil), Digests: map[string]string{}}
	for object := range names {
		f.Digests[object] = digest(names[object])
	}
	return f, nil
}

// values contains what a container gets from ConfigMaps and Secrets, by variable or by path.
type values map[string]value

// add adds the values of a reference, which replace earlier ones of the same name. A missing object
// or key adds nothing.
func (vs values) add(r podvolumes.Use, get Getter) error {
	object, err := get(r.Object)
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, item := range selected(r, object) {
		if v, found := valueOf(r, object, item.Key); found {
			vs[r.Prefix+item.Path] = v
		}
	}
	return nil
}

// variables returns the part of a container's environment that comes from ConfigMaps and Secrets.
func variables(pod *v1.Pod, c *v1.Container, get Getter) (values, error) {
	vs := values{}
	for _, r := range podvolumes.EnvUses(pod, c) {
		if err := vs.add(r, get); err != nil {
			return nil, err
		}
	}
	for _, variable := range c.Env {
		_, isReference := podvolumes.VariableUse(pod, variable)
		extendsItself := strings.Contains(variable.Value, "$("+variable.Name+")")
		if !isReference && !extendsItself {
			delete(vs, variable.Name) // the spec overrides the object's value
		}
	}
	return vs, nil
}

// subPathFiles returns the files that a subPath mount exposes, by their path in the container.
func subPathFiles(pod *v1.Pod, m v1.VolumeMount, get Getter) (values, error) {
	volume := values{}
	for _, r := range subPathReferences(pod, m) {
		if err := volume.add(r, get); err != nil {
			return nil, err
		}
	}
	files := values{}
	subPath := path.Clean(m.SubPath)
	dir := subPath + "/"
	for name, v := range volume {
		name = path.Clean(name)
		if name == subPath || strings.HasPrefix(name, dir) {
			files[path.Join("/", m.MountPath, strings.TrimPrefix(name, subPath))] = v
		}
	}
	return files, nil
}
