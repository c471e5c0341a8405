package volumemanager

import (
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

func TestRelabel(t *testing.T) {
	for _, tt := range []struct {
		kind                   podvolumes.Kind
		readOnly, stores, want bool
	}{
		{kind: podvolumes.Local, want: true},
		{kind: podvolumes.Local, readOnly: true, stores: true},
		{kind: podvolumes.CSI, stores: true, want: true},
		{kind: podvolumes.CSI, stores: true, readOnly: true},
		{kind: podvolumes.CSI},
		{kind: podvolumes.HostPath, stores: true},
		{kind: podvolumes.NFS, stores: true},
	} {
		id := podvolumes.ID{Kind: tt.kind, Dir: "pv"}
		m := &Manager{cfg: Config{StoresLabels: func(string) (bool, error) { return tt.stores, nil }}}
		m.mu.pods = map[types.UID]*podState{"u": {
			names:   map[string]podvolumes.ID{"data": id},
			volumes: map[podvolumes.ID]volumeState{id: {readOnly: tt.readOnly}},
		}}
		if got, err := m.Relabel("u", "data"); got != tt.want || err != nil {
			t.Errorf("%+v: got %v, %v", tt, got, err)
		}
	}
}
