package volumeplugin

import (
	"log/slog"
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// A slow fsGroup change is reported in an event on the pod.
func TestReportSlow(t *testing.T) {
	events := record.NewFakeRecorder(1)
	events.IncludeObject = true
	h := New(Config{Dir: "/none", Log: slog.New(slog.DiscardHandler), Events: events})
	gid := int64(2000)
	v := volume(podvolumes.Local)
	v.Pod, v.PodUID, v.FSGroup = types.NamespacedName{Namespace: "ns", Name: "web"}, uid, &gid
	h.reportSlow(&v, 123456)
	const want = v1.EventTypeWarning + ` VolumePermissionChangeInProgress changing the ownership of volume "data" to fsGroup 2000 is taking long, 123456 files so far; ` +
		"fsGroupChangePolicy OnRootMismatch checks only the root directory involvedObject{kind=Pod,apiVersion=v1}"
	if got := <-events.Events; got != want {
		t.Errorf("event:\n%s\nwant:\n%s", got, want)
	}
}
