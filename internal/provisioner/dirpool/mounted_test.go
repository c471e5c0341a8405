package dirpool

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A pod can create any names in its own volume, and mount them with subPath.
func TestMountOfALookalikeIsNoMountOfTheVolume(t *testing.T) {
	testenv.Need(t, "root")
	p := Pool(t.TempDir())
	create(t, p, mib, QuotaNever)
	_, err := p.Create(Prefix+"other", "other/data", mib, QuotaNever)
	testkit.Must(t, err)
	source := filepath.Join(p.Path(Prefix+"other"), p.Path(name))
	point := filepath.Join(t.TempDir(), p.Path(name))
	testkit.Must(t, errors.Join(os.MkdirAll(source, 0o700), os.MkdirAll(point, 0o700)))
	disktest.Bind(t, source, point)

	if err := p.CheckUnmounted(name); err != nil {
		t.Errorf("the imitated volume: %v", err)
	}
	if err := p.CheckUnmounted(Prefix + "other"); !errors.Is(err, ErrMounted) {
		t.Errorf("the pod's own volume: got %v, want ErrMounted", err)
	}
}

func TestMountIsFoundThroughAnyPathOfThePool(t *testing.T) {
	testenv.Need(t, "root")
	for kind, mount := range map[string]func(t *testing.T, data string){
		"of the volume":     func(t *testing.T, data string) { disktest.Bind(t, data, t.TempDir()) },
		"inside the volume": func(t *testing.T, data string) { disktest.Bind(t, t.TempDir(), data) },
		"of a lost volume": func(t *testing.T, data string) {
			disktest.Bind(t, data, t.TempDir())
			testkit.Must(t, os.RemoveAll(filepath.Dir(data)))
		},
	} {
		t.Run(kind, func(t *testing.T) {
			dir, bound, link := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "link")
			create(t, Pool(dir), mib, QuotaNever)
			disktest.Bind(t, dir, bound)
			testkit.Must(t, os.Symlink(dir, link))
			mount(t, Pool(dir).Path(name))
			for _, path := range []string{dir, bound, link} {
				if err := Pool(path).CheckUnmounted(name); !errors.Is(err, ErrMounted) {
					t.Errorf("through %s: got %v, want ErrMounted", path, err)
				}
			}
		})
	}
}
