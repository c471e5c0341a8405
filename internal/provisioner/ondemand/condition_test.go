package ondemand

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/telemetry"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestPoolThatAcceptsNoWrites(t *testing.T) {
	const metric = "holdfast_provisioner_volume_condition"
	class := smallPool(t)
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewRegistry()
		n := startSingleNodeWith(t, Config{Conditions: telemetry.New(registry).Conditions}, class, assignedClaim("data", "1Mi"))
		pv := n.pv(t, "data")
		pv.Status.Phase = corev1.VolumeBound
		_, err := n.client.CoreV1().PersistentVolumes().Update(t.Context(), pv, metav1.UpdateOptions{})
		testkit.Must(t, err)
		settle()
		remount := func(flags uintptr, wantCode health.Code, wantSeries string) {
			t.Helper()
			testkit.Must(t, unix.Mount("", class.HostDir, "", unix.MS_REMOUNT|flags, ""))
			time.Sleep(3 * syncPeriod)
			synctest.Wait()
			if got := n.entry("data"); got.Code != wantCode {
				t.Errorf("got %+v, want the code %q", got, wantCode)
			}
			testkit.Must(t, testutil.GatherAndCompare(registry, strings.NewReader(wantSeries), metric))
		}

		remount(unix.MS_RDONLY, health.VolumeFailed, `# HELP `+metric+` 1 for a PV that needs attention, with the reason of its event.
# TYPE `+metric+` gauge
`+metric+`{class="local",condition="VolumeReadOnly",persistentvolume="pvc-data"} 1
`)
		remount(0, "", "")
	})
}
