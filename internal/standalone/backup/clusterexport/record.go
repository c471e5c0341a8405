package clusterexport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// A Record lists the PersistentVolumes of the node that were ever exported. It is stored outside the
// API, because the restore of an older backup undoes [Client.Protect] while a cluster still uses the data.
type Record struct {
	Volumes []types.UID `json:"volumes"`
}

// ReadRecord returns an empty record if file does not exist.
func ReadRecord(file string) (Record, error) {
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return Record{}, nil
	}
	if err != nil {
		return Record{}, err
	}
	var r Record
	if err := json.Unmarshal(data, &r); err != nil {
		return Record{}, fmt.Errorf("%s is damaged: %w; remove it, and export again", file, err)
	}
	return r, nil
}

// AddToRecord adds volumes to the record in file.
func AddToRecord(file string, volumes []Volume) error {
	r, err := ReadRecord(file)
	if err != nil {
		return err
	}
	for _, v := range volumes {
		if !slices.Contains(r.Volumes, v.uid) {
			r.Volumes = append(r.Volumes, v.uid)
		}
	}
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return atomicfile.Write(file, data, 0o600)
}

// lostProtection reports whether pv was exported, but comes from a backup that is older than the
// export. The annotation distinguishes it from one whose reclaim policy the operator has changed since.
func (r Record) lostProtection(pv *corev1.PersistentVolume) bool {
	return slices.Contains(r.Volumes, pv.UID) && !metav1.HasAnnotation(pv.ObjectMeta, exportedAnnotation)
}

// Protect repeats [Client.Protect] for the volumes on which a restore has undone it.
func (r Record) Protect(ctx context.Context, client typedv1.PersistentVolumeInterface) error {
	if len(r.Volumes) == 0 {
		return nil
	}
	list, err := client.List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list PersistentVolumes: %w", err)
	}
	for _, pv := range list.Items {
		if !r.lostProtection(&pv) {
			continue
		}
		if _, err := client.Patch(ctx, pv.Name, types.MergePatchType, protection(pv.UID), metav1.PatchOptions{FieldManager: fieldManager}); err != nil {
			return fmt.Errorf("set the reclaim policy of PersistentVolume %s to Retain: %w", pv.Name, err)
		}
	}
	return nil
}
