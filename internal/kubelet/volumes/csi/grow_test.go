package csi_test

import (
	"errors"
	"path/filepath"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/test/fakes/csidriver"
)

const larger = 2 << 30

// grown returns a volume that needs expansion.
func grown(pod string) *podvolumes.Volume {
	v := persistent(pod, "pv")
	v.GrowTo = larger
	return v
}

func (w *world) grow(v *podvolumes.Volume) {
	w.t.Helper()
	if err := w.host.Grow(w.t.Context(), v); err != nil {
		w.t.Fatal(err)
	}
}

// As upstream, a volume is expanded after it is published, and once for all its pods.
func TestGrow(t *testing.T) {
	noStaging := func(c *csidriver.Config) { c.Lacks = rpc(spec.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME) }
	const stage, publish, expand = "stage handle-of-pv", "publish handle-of-pv", "expand handle-of-pv"
	tests := []struct {
		name   string
		driver func(*csidriver.Config)
		before bool // the volume is already published
		calls  []string
	}{
		{"while the pod has it", nil, true, []string{expand}},
		{"before the pod has it", nil, false, []string{stage, publish, expand}},
		{"without staging", noStaging, false, []string{publish, expand}},
		{"by the controller alone", func(c *csidriver.Config) { c.Lacks = rpc(spec.NodeServiceCapability_RPC_EXPAND_VOLUME) }, false, []string{stage, publish}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := start(t, tt.driver)
			v := grown("a")
			if tt.before {
				w.setUp(persistent("a", "pv"))
				w.driver.Forget()
			}
			w.setUp(v)
			w.grow(v)
			w.wantCalls(tt.calls...)
			w.setUp(grown("b"))
			w.grow(grown("b"))
			w.wantCalls(publish)
			w.tearDown(grown("b"))
			want := int64(larger)
			if tt.name == "by the controller alone" {
				want = 0
			}
			if got := w.driver.Size("handle-of-pv"); got != want {
				t.Errorf("it has %d bytes, want %d", got, want)
			}
			w.tearDown(v)
			w.wantNothing()
		})
	}
}

// The request carries the expected fields, and the secret is not stored.
func TestGrowRequest(t *testing.T) {
	w := start(t, nil)
	w.api.secrets = map[string]map[string][]byte{"s/expand": {"key": []byte("hush")}}
	v := grown("a")
	v.CSI.ExpandSecret = &v1.SecretReference{Namespace: "s", Name: "expand"}
	v.MountOptions = []string{"noatime"}
	v.CSI.AccessModes = []v1.PersistentVolumeAccessMode{v1.ReadWriteMany}
	w.setUp(persistent("a", "pv"))
	w.grow(v)
	got := w.driver.Calls("NodeExpandVolume")[0].Request.(*spec.NodeExpandVolumeRequest)
	want := &spec.NodeExpandVolumeRequest{
		VolumeId: "handle-of-pv", VolumePath: filepath.Join(w.dir, "pods/a/volumes/kubernetes.io~csi/pv/mount"), StagingTargetPath: w.staging("pv"),
		CapacityRange: &spec.CapacityRange{RequiredBytes: larger}, Secrets: map[string]string{"key": "hush"},
		VolumeCapability: &spec.VolumeCapability{
			AccessMode: &spec.VolumeCapability_AccessMode{Mode: spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER},
			AccessType: &spec.VolumeCapability_Mount{Mount: &spec.VolumeCapability_MountVolume{FsType: "ext4", MountFlags: []string{"noatime"}}},
		},
	}
	if diff := cmp.Diff(got, want, protocmp.Transform()); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
	v.CSI.ExpandSecret.Name = "other"
	v.GrowTo *= 2
	if err := w.host.Grow(t.Context(), v); !errors.Is(err, podvolumes.ErrWaiting) {
		t.Errorf("error %v does not wait for the secret", err)
	}
}

// Each error code maps to its meaning.
func TestGrowRejected(t *testing.T) {
	for code, want := range map[codes.Code]error{
		codes.InvalidArgument:    podvolumes.ErrCannotGrow,
		codes.OutOfRange:         podvolumes.ErrCannotGrow,
		codes.NotFound:           podvolumes.ErrCannotGrow,
		codes.FailedPrecondition: podvolumes.ErrGrowsLater,
		codes.Internal:           nil,
		codes.Unavailable:        nil,
	} {
		t.Run(code.String(), func(t *testing.T) {
			w := start(t, nil)
			v := grown("a")
			w.driver.Fail("NodeExpandVolume", 1, status.Error(code, "no"))
			w.setUp(v)
			err := w.host.Grow(t.Context(), v)
			wantErr(t, err, "NodeExpandVolume: no")
			for _, mean := range []error{podvolumes.ErrCannotGrow, podvolumes.ErrGrowsLater} {
				if got := errors.Is(err, mean); got != errors.Is(want, mean) {
					t.Errorf("is %q: %v", mean, got)
				}
			}
			w.setUp(v)
			w.grow(v)
			if got := w.driver.Size("handle-of-pv"); got != larger {
				t.Errorf("it has %d bytes", got)
			}
		})
	}
	w := start(t, nil)
	v := grown("a")
	w.setUp(v)
	w.host.Deregister(driverName, w.driver.Endpoint())
	wantErr(t, w.host.Grow(t.Context(), v), "is not registered on this node")
}
