package configuse

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"runtime"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	apiruntime "k8s.io/apimachinery/pkg/runtime"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

func fingerprintOf(pod *v1.Pod, get Getter) string {
	return Fingerprint(pod, &pod.Spec.Containers[0], get, func() []byte { return []byte("key") })
}

// Running containers have the fingerprints of earlier releases.
func TestFingerprintEncodingIsStable(t *testing.T) {
	digest := func(text string) []byte {
		mac := hmac.New(sha256.New, []byte("key"))
		mac.Write([]byte("u" + text))
		return mac.Sum(nil)[:8]
	}
	pod := newPod(t, "envFrom: [{prefix: P_, configMapRef: {name: a}}], volumeMounts: [{name: v, mountPath: /m, subPath: k}]", "secret: {secretName: b}")
	want := fmt.Sprintf(`{"key":"%x","digests":{"ConfigMap a":"%x","Secret b":"%x"}}`, digest(""), digest(`"P_j" 1 1"P_k" 2 22`), digest(`"/m" 3 333`))
	if got := fingerprintOf(pod, objects("a.j=1 a.k=22 a.bin=0 b.k=333")); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestLargeConfigurationIsHashedInPlace(t *testing.T) {
	list := func(count int, format string) string {
		var text strings.Builder
		for i := range count {
			fmt.Fprintf(&text, format+",", i)
		}
		return "[" + text.String() + "]"
	}
	const envFrom = "{prefix: p%d_, configMapRef: {name: a}}"
	large := map[string]string{"k": strings.Repeat("x", 1<<20)}
	many := map[string]string{}
	for i := range 100 {
		many[fmt.Sprintf("%0250d", i)] = ""
	}
	for name, tc := range map[string]struct {
		container string
		data      map[string]string
	}{
		"large values":   {"envFrom: " + list(130, envFrom), large},
		"many names":     {"envFrom: " + list(400, envFrom), many},
		"subPath mounts": {"volumeMounts: " + list(13, "{name: v, subPath: d, mountPath: /m%d}"), large},
	} {
		t.Run(name, func(t *testing.T) {
			pod := newPod(t, tc.container, "configMap: {name: a, items: "+list(10, "{key: k, path: d/%d}")+"}")
			get := func(podvolumes.Ref) (apiruntime.Object, error) { return &v1.ConfigMap{Data: tc.data}, nil }
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			got := fingerprintOf(pod, get)
			runtime.ReadMemStats(&after)
			if got == "" {
				t.Error("got no fingerprint")
			}
			if allocated := (after.TotalAlloc - before.TotalAlloc) >> 20; allocated > 100 {
				t.Errorf("allocated %d MiB", allocated)
			}
		})
	}
}
