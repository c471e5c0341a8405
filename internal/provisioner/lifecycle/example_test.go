package lifecycle_test

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// A disk is offered as a PersistentVolume (PV), and is offered again only once its data is wiped.
// Simulated: the API server, and the loop that executes the decisions. A real directory is the disk.
func Example() {
	dir, err := os.MkdirTemp("", "disk")
	check(err)
	defer func() { check(os.RemoveAll(dir)) }()

	id := diskprobe.Identity{Kind: diskprobe.Filesystem, FilesystemUUID: "1"}
	disk := &lifecycle.Facts{
		Path:         dir,
		Entry:        diskprobe.Entry{Kind: id.Kind, Identity: id},
		StorageClass: &storagev1.StorageClass{},
	}
	use := func(claim, file string) {
		disk.PV.Spec.ClaimRef = &v1.ObjectReference{Name: claim, UID: types.UID(claim)}
		disk.PV.Status.Phase = v1.VolumeBound
		check(os.WriteFile(filepath.Join(dir, file), []byte("private"), 0o600))
	}

	fmt.Println("An empty disk appears.")
	reconcile(disk)

	fmt.Println("A claim binds the PV, and its pod writes orders.db.")
	use("shop", "orders.db")
	reconcile(disk)

	fmt.Println("The claim is deleted, which releases the PV.")
	disk.PV.Status.Phase = v1.VolumeReleased
	reconcile(disk)

	fmt.Println("A second claim writes posts.db. Then an operator deletes its PV by mistake.")
	use("blog", "posts.db")
	disk.Record, disk.PV = disk.Record.Detach(disk.PV), nil
	reconcile(disk)

	// Output:
	// An empty disk appears.
	//   -> decision: create a PV
	//   -> state: offered; files: []
	// A claim binds the PV, and its pod writes orders.db.
	//   -> state: bound; files: [orders.db]
	// The claim is deleted, which releases the PV.
	//   -> decision: wipe the disk
	//   -> decision: delete the PV
	//   -> decision: create a PV
	//   -> state: offered; files: []
	// A second claim writes posts.db. Then an operator deletes its PV by mistake.
	//   -> the disk may contain a claim's data; wipe it to have it offered
	//   -> state: has data; files: [posts.db]
}

// reconcile executes and prints the steps that Decide returns, until the disk is at rest.
func reconcile(f *lifecycle.Facts) {
	for {
		files, err := fs.Glob(os.DirFS(f.Path), "*")
		check(err)
		f.Findings = &diskprobe.Findings{Empty: len(files) == 0, Digest: fmt.Sprint(files)}
		f.History = f.Record

		switch step := lifecycle.Decide(*f); step.Action {
		case lifecycle.Save:
			f.Record = step.Record
		case lifecycle.Create:
			fmt.Println("  -> decision: create a PV")
			f.PV = localpv.New(&v1.Node{}, &settings.Settings{}, f.StorageClass, f.Entry)
			f.Record = step.Record.Observe(f.PV)
		case lifecycle.Clean:
			fmt.Println("  -> decision: wipe the disk")
			wipe(f.Path)
			f.Record = f.Record.Wiped(lifecycle.Cleaning{Proof: &lifecycle.Proof{}, Identity: f.Entry.Identity})
		case lifecycle.Delete:
			fmt.Println("  -> decision: delete the PV")
			f.Record, f.PV = f.Record.Detach(f.PV), nil
		default:
			if step.Message != "" {
				fmt.Println("  -> the disk", step.Message)
			}
			fmt.Printf("  -> state: %v; files: %v\n", step.State, files)
			return
		}
	}
}

// wipe empties a directory as the cleaner empties a mount point.
func wipe(path string) {
	dir, err := os.Open(path)
	check(err)
	defer dir.Close()
	check(filetree.RemoveContents(context.Background(), dir, nil))
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
