package claimdata

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/freezer"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/hold"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/nodeconfig"
)

// Progress shows the operator what is happening.
type Progress interface {
	// Step announces a step, in one line.
	Step(text string)
	// Begin starts the count of a claim's bytes, to which Add adds. total is an estimate, or 0.
	Begin(claim string, total int64)
	Add(bytes int64)
}

// A Node gives access to the volumes of one node. It is not safe for concurrent use.
type Node struct {
	Instance *instance.Instance
	Config   nodeconfig.Config
	// Running indicates that an agent runs the node. Otherwise the caller holds the instance's lock,
	// and no pod runs.
	Running  bool
	Progress Progress

	attached []dirpool.Pool // the pools in which image files may have been mounted
}

// Close unmounts the image files that were mounted for a stopped node.
func (n *Node) Close() (err error) {
	if n.Running {
		return nil
	}
	for _, pool := range n.attached {
		err = errors.Join(err, pool.DetachAll())
	}
	return err
}

func (n *Node) pools() []dirpool.Pool { return n.Config.Disks.Pools(n.Instance.VolumesDir()) }

// locate returns the directory or device of a volume, after checking that it is the claim's own.
func (n *Node) locate(ctx context.Context, v *Volume) (string, error) {
	if v.pv != nil && v.pv.Annotations[wellknown.VolumeCondition] == wellknown.VolumeStale {
		return "", fmt.Errorf(`PersistentVolume %s is held, because its data may be another claim's: see "holdfast status"`, v.pv.Name)
	}
	switch v.Kind {
	case Directory:
		pool, err := n.poolOf(v)
		if err != nil {
			return "", err
		}
		return n.attach(pool, v.dirName())
	case Disk, Block:
		if err := checkIdentity(ctx, v); err != nil {
			return "", err
		}
	case Path:
	}
	path, err := filepath.EvalSymlinks(v.Path)
	if errors.Is(err, os.ErrNotExist) {
		return "", fmt.Errorf("%s does not exist: attach or mount its disk", v.Path)
	}
	return path, err
}

// poolOf searches the node's own pools, because the PersistentVolume of a restored node may still
// have the path of the original.
func (n *Node) poolOf(v *Volume) (dirpool.Pool, error) {
	pools := n.pools()
	if i := slices.Index(pools, dirpool.Pool(filepath.Dir(filepath.Dir(v.Path)))); i > 0 {
		pools[0], pools[i] = pools[i], pools[0]
	}
	for _, pool := range pools {
		if hasVolume(pool, v.dirName()) {
			return pool, n.Config.PoolNode(n.Instance).Check(pool)
		}
	}
	return "", fmt.Errorf("%w: no pool of this node has the volume %s: mount its disk, or delete the claim and its PersistentVolume", errMissing, v.dirName())
}

var errMissing = errors.New("the data is missing")

func hasVolume(pool dirpool.Pool, name string) bool {
	_, err := os.Lstat(pool.Path(name))
	return err == nil
}

// attach returns the directory with the data of a volume in a pool.
func (n *Node) attach(pool dirpool.Pool, name string) (string, error) {
	n.attached = append(n.attached, pool)
	if err := pool.Attach(name); err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(pool.Path(name))
}

// checkIdentity applies the kubelet's rule for mounting a disk: it must not be provably another one.
func checkIdentity(ctx context.Context, v *Volume) error {
	want, err := diskprobe.ParseIdentity(v.pv.Annotations[diskprobe.Annotation])
	if err != nil || v.pv.Annotations["holdfast.dev/skip-identity-check"] == "true" {
		return nil //nolint:nilerr // a PersistentVolume that a user created has no identity
	}
	found := diskprobe.New().Inspect(ctx, v.Path)
	switch {
	case found.Err != nil:
		return fmt.Errorf("%s: %w", v.Path, found.Err)
	case want.Compare(found.Identity) == diskprobe.Different && (!want.Volatile || !found.Identity.Volatile):
		return fmt.Errorf("PersistentVolume %s was created for %s, but %s is %s: put the volume back", v.pv.Name, want.Describe(), v.Path, found.Identity.Describe())
	default:
		return nil
	}
}

// Survey checks that a volume can be exported, and sets its size and record.
func (n *Node) Survey(ctx context.Context, v *Volume) error {
	path, err := n.locate(ctx, v)
	if err != nil {
		return err
	}
	if v.Kind == Directory {
		pool, err := n.poolOf(v)
		if err != nil {
			return err
		}
		record, err := pool.Record(v.dirName())
		if err != nil {
			return err
		}
		v.Record = &record
	}
	if isDevice(path) {
		return nil
	}
	survey, err := treetar.Measure(ctx, path)
	v.Bytes, v.subvolumes = survey.Bytes, survey.Subvolumes
	return err
}

// Hold runs use while no pod writes to a claim, and passes it the names of the pods that are frozen
// for that. If exclusive is set, it fails instead of freezing a running pod.
func (n *Node) Hold(ctx context.Context, claim string, exclusive bool, use func(ctx context.Context, frozen []string) error) error {
	if !n.Running {
		return use(ctx, nil)
	}
	return hold.Claim(ctx, n.Instance, freezer.Request{Claim: claim, Exclusive: exclusive}, func(ctx context.Context, pods []hold.Pod) error {
		var names []string
		for _, pod := range pods {
			names = append(names, pod.Name)
		}
		slices.Sort(names)
		return use(ctx, names)
	})
}
