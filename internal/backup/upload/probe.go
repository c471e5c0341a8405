package upload

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"

	"github.com/holdfast-dev/holdfast/internal/backup/catalog"
	"github.com/holdfast-dev/holdfast/internal/backup/repository"
	"github.com/holdfast-dev/holdfast/internal/backup/restic"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// A pod can imitate any failure of the storage: restic prints the names of files among its own messages, and waits
// forever for a FIFO that has just replaced a file. So a restic that reads a volume can fail only that volume's group.
// Only a call that reads no volume can end the run, or start the retention for storage that is full.

const (
	// probeBytes is the size of a probe. A link can stall on large requests only.
	probeBytes = 1 << 20
	// fullProbeBytes is the size of a probe of storage that may be full. It exceeds the size of a pack, because less
	// space than that remains when the storage has rejected a pack.
	fullProbeBytes = 32 << 20
)

// probeStorage returns the storage's own failure, if it has one, after restic has failed on a volume with suspicion.
// It writes only once for each namespace, and afterwards lists the repository, so that many claims add no more data.
func (u *volumeUpload) probeStorage(ctx context.Context, v *claimdata.Volume, suspicion error) error {
	namespace := namespaceOf(v)
	if u.probed.Has(namespace) {
		_, err := u.refreshCatalog(ctx)
		return err
	}
	u.probed.Insert(namespace)

	u.Progress.Step("testing the storage")
	if errors.Is(suspicion, restic.ErrFull) {
		return u.storeRandom(ctx, fullProbeBytes)
	}
	return u.storeRandom(ctx, probeBytes)
}

// namespaceOf returns the namespace of a claim, or "" for a host directory.
func namespaceOf(v *claimdata.Volume) string {
	namespace, _, _ := strings.Cut(v.Claim, "/")
	return namespace
}

// storeRandom stores bytes that restic can neither compress nor deduplicate, as a draft, which the retention removes.
func (u *job) storeRandom(ctx context.Context, size int64) error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	var writer sync.WaitGroup
	writer.Go(func() {
		defer w.Close()
		_, _ = io.CopyN(w, rand.Reader, size) // It fails only if restic has exited, which restic's error reports.
	})
	defer writer.Wait()
	defer r.Close()

	_, err = u.backup(ctx, restic.Backup{Path: catalog.DraftDir + "/probe", File: r, Tags: catalog.DraftTags(u.Node.ID)})
	return err
}

// withoutCause removes the diagnosis of the storage from an error about a volume, and with it the storage's remedy.
func withoutCause(err error) error {
	if failure, ok := errors.AsType[*restic.Error](err); ok && repository.IsFailure(err) {
		return fmt.Errorf("restic has failed on this volume: %s", failure.Message)
	}
	return err
}
