package claimdata

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// This file predicts the checks of mountcheck.go for a container that does not exist yet. Unlike those, it records nothing.

// AwaitedHostDisk returns why a container would wait for the disk of a hostPath volume with data, or nil. subPath may be empty.
func (g *Gate) AwaitedHostDisk(ctx context.Context, path, subPath string) *health.Problem {
	return g.awaitedDisk(ctx, HostDirectory(path), subPath)
}

// AwaitedClaimDisk is [Gate.AwaitedHostDisk] for a bound claim.
func (g *Gate) AwaitedClaimDisk(ctx context.Context, pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim, subPath string) *health.Problem {
	v, err := describe(claim, pv)
	if err != nil {
		return nil // Only its driver knows the state of such a volume.
	}
	return g.awaitedDisk(ctx, v, subPath)
}

func (g *Gate) awaitedDisk(ctx context.Context, v *Volume, subPath string) *health.Problem {
	err := g.Disks.CheckResponds(ctx, g.confine(v.Path))
	if err == nil {
		err = g.checkPresent(ctx, v, subPath)
	}
	if missing, ok := errors.AsType[*presence.MissingDiskError](err); ok {
		return &health.Problem{Message: missing.Cause(), Hint: missing.Remedy()}
	}
	if err != nil {
		return &health.Problem{Message: err.Error(), Hint: "attach or mount the disk"}
	}
	return nil
}

// checkPresent returns an error if a container would wait for the disk of a volume, whose filesystem responds.
func (g *Gate) checkPresent(ctx context.Context, v *Volume, subPath string) error {
	path := g.pathOf(v)
	switch v.Kind {
	case Path:
		missing := g.Disks.Missing(path, v.showsSubmounts())
		if missing == nil || !missing.Waits || (subPath != "" && missing.Spares(filepath.Join(path, subPath))) {
			return nil
		}
		return missing
	case Directory:
		if !g.poolOf(v).Has(v.dirName()) {
			return errors.New("the directory of claim " + v.Claim + " is missing: " + path)
		}
		return nil
	default:
		if _, err := os.Stat(v.Path); errors.Is(err, fs.ErrNotExist) {
			return errors.New("the disk of claim " + v.Claim + " is missing: " + v.Path)
		}
		return checkIdentity(ctx, v)
	}
}

// showsSubmounts is false for a local PersistentVolume, which is mounted without its submounts.
func (v *Volume) showsSubmounts() bool { return v.pv == nil || v.pv.Spec.HostPath != nil }
