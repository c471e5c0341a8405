package configuse

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// newPod returns a pod with one container and one volume, "v".
func newPod(t *testing.T, container, volume string) *v1.Pod {
	t.Helper()
	pod := new(v1.Pod)
	text := fmt.Sprintf("{metadata: {uid: u}, spec: {containers: [{name: c, %s}], volumes: [{name: v, %s}]}}", container, volume)
	if err := yaml.UnmarshalStrict([]byte(text), pod); err != nil {
		t.Fatal(err)
	}
	return pod
}

// objects serves ConfigMaps and Secrets from entries such as "name.key=value". A key that starts with
// "bin" is in a ConfigMap's binaryData, and the state of the object "unknown" is unknown.
func objects(entries string) Getter {
	return func(ref podvolumes.Ref) (runtime.Object, error) {
		configMap := &v1.ConfigMap{Data: map[string]string{}, BinaryData: map[string][]byte{}}
		secret := &v1.Secret{Data: map[string][]byte{}}
		for entry := range strings.FieldsSeq(entries) {
			entry, ok := strings.CutPrefix(entry, ref.Name+".")
			if !ok {
				continue
			}
			key, value, _ := strings.Cut(entry, "=")
			secret.Data[key] = []byte(value)
			if strings.HasPrefix(key, "bin") {
				configMap.BinaryData[key] = []byte(value)
			} else {
				configMap.Data[key] = value
			}
		}
		switch {
		case ref.Name == "unknown" || entries == "outage":
			return nil, errors.New("the API is down")
		case len(secret.Data) == 0:
			return nil, apierrors.NewNotFound(v1.Resource("objects"), ref.Name)
		case ref.Kind == podvolumes.RefSecret:
			return secret, nil
		default:
			return configMap, nil
		}
	}
}

func keyRef(name, key string) string {
	return fmt.Sprintf("{name: V%s, valueFrom: {configMapKeyRef: {name: %s, key: %[1]s}}}", key, name)
}

func TestMissing(t *testing.T) {
	const mount = "volumeMounts: [{name: v}]"
	for name, tc := range map[string]struct{ container, volume, want string }{
		"complete":                  {container: "env: [" + keyRef("a", "k") + "], " + mount, volume: "secret: {secretName: a}"},
		"keys":                      {container: "env: [" + keyRef("a", "p") + "," + keyRef("a", "q") + "," + keyRef("a", "p") + "]", want: "ConfigMap a [p q]"},
		"object, named twice":       {container: "env: [" + keyRef("b", "k") + "], " + mount, volume: "configMap: {name: b}", want: "ConfigMap b []"},
		"Secret of envFrom":         {container: "envFrom: [{secretRef: {name: b}}]", want: "Secret b []"},
		"key of a Secret":           {container: "env: [{name: V, valueFrom: {secretKeyRef: {name: a, key: x}}}]", want: "Secret a [x]"},
		"optional":                  {container: "envFrom: [{secretRef: {name: b, optional: true}}], " + mount, volume: "configMap: {name: a, optional: true, items: [{key: x}]}"},
		"binaryData in a variable":  {container: "env: [" + keyRef("a", "bin") + "]", want: "ConfigMap a [bin]"},
		"binaryData in a volume":    {container: mount, volume: "configMap: {name: a, items: [{key: bin, path: f}]}"},
		"unused volume":             {volume: "secret: {secretName: b}"},
		"item of a projection":      {container: mount, volume: "projected: {sources: [{secret: {name: a, items: [{key: x, path: f}]}}]}", want: "Secret a [x]"},
		"an outage proves no cause": {container: "env: [" + keyRef("unknown", "k") + "]"},
	} {
		t.Run(name, func(t *testing.T) {
			var got []string
			for _, gap := range Missing(newPod(t, tc.container, tc.volume), objects("a.k=1 a.bin=1")) {
				got = append(got, fmt.Sprint(gap.Object, " ", gap.Keys))
			}
			if diff := cmp.Diff(tc.want, strings.Join(got, ", ")); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func fixedKey(key string) KeyFunc { return func() []byte { return []byte(key) } }

func TestChanged(t *testing.T) {
	const (
		before   = "a.k=1 a.other=1 a.bin=1 b.k=1"
		envFrom  = "envFrom: [{configMapRef: {name: a}}]"
		subPath  = "volumeMounts: [{name: v, mountPath: /f, subPath: k}]"
		changedK = "a.k=2 a.other=1 a.bin=1 b.k=1"
	)
	variable := "env: [" + keyRef("a", "k") + "]"
	for name, tc := range map[string]struct{ container, volume, after, want string }{
		"unchanged":                  {container: envFrom + "," + subPath, volume: "secret: {secretName: b}", after: before},
		"variable":                   {container: variable, after: changedK, want: "ConfigMap a"},
		"unused key":                 {container: variable, after: "a.k=1 a.other=2"},
		"new key in envFrom":         {container: envFrom, after: before + " a.new=1", want: "ConfigMap a"},
		"removed key in envFrom":     {container: envFrom, after: "a.k=1", want: "ConfigMap a"},
		"binaryData in envFrom":      {container: envFrom, after: "a.k=1 a.other=1 a.bin=2"},
		"overridden by a literal":    {container: envFrom + ", env: [{name: k, value: x}]", after: changedK},
		"extended by a literal":      {container: envFrom + ", env: [{name: k, value: '$(k):x'}]", after: changedK, want: "ConfigMap a"},
		"overridden by an object":    {container: "envFrom: [{configMapRef: {name: a}}, {secretRef: {name: b}}]", after: changedK},
		"a prefix avoids that":       {container: "envFrom: [{configMapRef: {name: a}}, {prefix: P, secretRef: {name: b}}]", after: changedK, want: "ConfigMap a"},
		"optional object is created": {container: "envFrom: [{secretRef: {name: c, optional: true}}]", after: "c.k=1", want: "Secret c"},
		"optional object is deleted": {container: "envFrom: [{secretRef: {name: b, optional: true}}]", after: changedK[:5], want: "Secret b"},
		"whole volume":               {container: "volumeMounts: [{name: v, mountPath: /d}]", volume: "configMap: {name: a}", after: changedK},
		"subPath":                    {container: subPath, volume: "secret: {secretName: a}", after: changedK, want: "Secret a"},
		"beside the subPath":         {container: subPath, volume: "configMap: {name: a}", after: "a.k=1 a.other=2"},
		"subPath is a directory": {
			container: subPath, volume: "projected: {sources: [{configMap: {name: a, items: [{key: bin, path: k/f}]}}]}",
			after: "a.k=1 a.bin=2", want: "ConfigMap a",
		},
		"outage": {container: variable, after: "outage"},
	} {
		t.Run(name, func(t *testing.T) {
			pod := newPod(t, tc.container, tc.volume)
			c := &pod.Spec.Containers[0]
			recorded := Fingerprint(pod, c, objects(before), fixedKey("key"))
			if got := strings.Join(Changed(recorded, pod, c, objects(tc.after), fixedKey("key")), ", "); got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
			if got := Changed(recorded, pod, c, objects(tc.after), fixedKey("another")); got != nil {
				t.Errorf("with another key: got %q, want none", got)
			}
		})
	}
}

func TestFingerprintDisclosesNothing(t *testing.T) {
	pod := newPod(t, "envFrom: [{secretRef: {name: a}}]", "")
	digest := func(key string) string {
		fingerprint := Fingerprint(pod, &pod.Spec.Containers[0], objects("a.password=hunter2"), fixedKey(key))
		_, digest, found := strings.Cut(fingerprint, "Secret a")
		if !found || strings.Contains(fingerprint, "hunter2") || strings.Contains(fingerprint, key) {
			t.Fatalf("got the fingerprint %s", fingerprint)
		}
		return digest
	}
	if digest("first") == digest("second") {
		t.Error("the digest does not depend on the key, so a guess of the value can be confirmed")
	}
}

func TestNoFingerprintWithoutReferences(t *testing.T) {
	pod := newPod(t, "env: [{name: V, value: x}], volumeMounts: [{name: v, mountPath: /f, subPath: k}]", "emptyDir: {}")
	if got := Fingerprint(pod, &pod.Spec.Containers[0], nil, nil); got != "" {
		t.Errorf("got %s", got)
	}
}
