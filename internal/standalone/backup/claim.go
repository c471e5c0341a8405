package backup

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/standalone/backup/claimdata"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

// ClaimConfig names one claim of a node, which may be running or stopped.
type ClaimConfig struct {
	Instance *instance.Instance
	Claim    string // NAMESPACE/NAME
	// Overwrite permits replacing the claim's data.
	Overwrite bool
	Progress  claimdata.Progress
}

// Export writes the data of a claim to w as a tar archive. The archive has its end marker only if
// it is complete and of one instant.
func Export(ctx context.Context, c ClaimConfig, w io.Writer) error {
	return withNode(c.Instance, c.Progress, func(a access) error {
		if err := a.checkPods(ctx); err != nil {
			return err
		}
		v, err := a.find(ctx, c.Claim)
		if err != nil {
			return err
		}
		if err := a.Survey(ctx, v); err != nil {
			return err
		}
		buffered := bufio.NewWriterSize(w, streamBuffer)
		archive := treetar.NewWriter(buffered, c.Progress.Add)
		if err := a.Export(ctx, v, archive, "."); err != nil {
			return err
		}
		if err := archive.Close(); err != nil {
			return err
		}
		return buffered.Flush()
	})
}

// Import fills a claim from a tar archive. No pod may use the claim.
func Import(ctx context.Context, c ClaimConfig, r io.Reader) error {
	return c.load(ctx, nil, func(ctx context.Context, a access, v *claimdata.Volume) error {
		return a.Load(ctx, v, newExportStream(r), 0, c.Overwrite)
	})
}

// RestoreClaim fills a claim from a backup with volumes, and creates it if the node is running and
// lacks it. No pod may use the claim. It returns the backup's index.
func RestoreClaim(ctx context.Context, c ClaimConfig, source Source) (Index, error) {
	source.KeyFile = cmp.Or(source.KeyFile, keyFileOf(c.Instance.Root))
	backup, err := source.open()
	if err != nil {
		return Index{}, err
	}
	defer backup.close()
	i := slices.IndexFunc(backup.Volumes, func(v *claimdata.Volume) bool { return v.Claim == c.Claim })
	if i < 0 {
		return backup.Index, errNotInBackup(backup.Volumes)
	}
	if err := source.verify(ctx, c.Progress); err != nil {
		return backup.Index, err
	}
	if err := backup.skipFiles(); err != nil {
		return backup.Index, err
	}
	c.Progress.Begin("searching", totalBytes(backup.Volumes[:i]))
	for _, v := range backup.Volumes[:i] {
		if err := backup.skipVolume(ctx, v, c.Progress); err != nil {
			return backup.Index, err
		}
	}
	saved := backup.Volumes[i]
	return backup.Index, c.load(ctx, &saved.Spec, func(ctx context.Context, a access, v *claimdata.Volume) error {
		return a.Load(ctx, v, backup.volume(saved), saved.Bytes, c.Overwrite)
	})
}

func errNotInBackup(volumes []*claimdata.Volume) error {
	if len(volumes) == 0 {
		return errors.New(`the backup holds the data of no claim; only "holdfast backup --volumes" includes it`)
	}
	return fmt.Errorf("the backup holds only the claims %s", claimNames(volumes))
}

func claimNames(volumes []*claimdata.Volume) string {
	names := make([]string, len(volumes))
	for i, v := range volumes {
		names[i] = v.Claim
	}
	return strings.Join(names, ", ")
}

func totalBytes(volumes []*claimdata.Volume) (total int64) {
	for _, v := range volumes {
		total += v.Bytes
	}
	return total
}

// load calls fill with the claim's volume, which no pod uses meanwhile. The hold begins before the
// claim is bound, so that a pod that waits for the claim does not start on the empty volume.
func (c ClaimConfig) load(ctx context.Context, spec *corev1.PersistentVolumeClaimSpec, fill func(context.Context, access, *claimdata.Volume) error) error {
	return withNode(c.Instance, c.Progress, func(a access) error {
		if err := a.checkPods(ctx); err != nil {
			return err
		}
		return a.Hold(ctx, c.Claim, true, func(ctx context.Context, _ []string) error {
			if a.Running {
				if err := a.Bind(ctx, c.Claim, spec); err != nil {
					return err
				}
			}
			v, err := a.find(ctx, c.Claim)
			if errors.Is(err, claimdata.ErrNoVolume) && !a.Running {
				return fmt.Errorf(`%w; only a running node can create a claim or its volume: start it with "holdfast up --detach"`, err)
			}
			if err != nil {
				return err
			}
			return fill(ctx, a, v)
		})
	})
}
