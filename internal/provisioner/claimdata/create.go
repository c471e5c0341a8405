package claimdata

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/linux/fileperm"
)

// CreateDirectory creates an empty host directory with some permissions, as a pod's start would do for root. It does
// nothing if the path exists, or if its disk is known to be missing.
func (s *Session) CreateDirectory(ctx context.Context, path string, p fileperm.Permissions) error {
	at, err := s.locate(ctx, HostDirectory(path))
	if !errors.Is(err, errLost) {
		return nil
	}
	dir, err := openDirectory(at.path, true)
	if err != nil {
		return err
	}
	defer dir.Close()
	return fileperm.Set(fmt.Sprintf("/proc/self/fd/%d", dir.Fd()), p)
}

// Erases reports whether a change erases the present data of its volume, or data in the trash.
func (c *Change) Erases() bool { return c.erasure != "" || len(c.trashErasures) > 0 }
