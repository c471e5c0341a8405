package claimdata

import (
	"context"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// NeedsFullRead reports whether [Session.Store] reads all files of a directory each time, because its
// filesystem does not show which files have changed. It is false for a volume that cannot be read.
func (s *Session) NeedsFullRead(ctx context.Context, v *Volume) bool {
	needs, err := whileResponding(ctx, s, []*Volume{v}, func(ctx context.Context, s *Session, volumes []*Volume) (bool, error) {
		return s.needsFullRead(ctx, volumes[0]), nil
	})
	return err == nil && needs
}

func (s *Session) needsFullRead(ctx context.Context, v *Volume) bool {
	at, err := s.locate(ctx, v)
	if err != nil || isDevice(at.path) {
		return false
	}
	showsChanges, err := treetar.StampsEveryWrite(at.path)
	return err == nil && !showsChanges
}
