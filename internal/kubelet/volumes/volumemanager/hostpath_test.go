package volumemanager

import (
	"testing"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestEachMissingDeviceIsReported(t *testing.T) {
	st := &podState{intent: intentMount, standIns: sets.New("/dev/ttyUSB1", "/dev/ttyUSB10")}
	if got := health.Join(st.standInProblemsLocked()); len(got) != 2 {
		t.Errorf("got the problems %v, want two", got)
	}
}
