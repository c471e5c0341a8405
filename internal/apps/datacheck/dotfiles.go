package datacheck

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/fscall"
)

// "mv old/* new" leaves dotfiles behind. A directory that had visible entries at a stop therefore counts as empty once
// it has only dotfiles. In any other directory, such as a home directory, dotfiles are data.

func isVisible(entry string) bool { return !strings.HasPrefix(entry, ".") && entry != lostAndFound }

// contentsOf describes the files of a location at a stop.
func (s *volumeView) contentsOf(ctx context.Context, l poddata.Location) datastate.Contents {
	if s.inspect(ctx, l) != filledDir {
		return datastate.Contents{}
	}
	return datastate.Contents{Visible: !s.hasOnlyDotfiles(ctx, l), Names: datastate.NamesOf(s.sampleNames(ctx, l))}
}

// visibleAmong returns the data of the entries that have [LeftBehind.Visible] set.
func visibleAmong(left []LeftBehind) (data []poddata.Location) {
	for _, l := range left {
		if l.Visible {
			data = append(data, l.Data)
		}
	}
	return data
}

// hasOnlyDotfiles reports whether a location is known to be a directory without visible entries.
func (s *volumeView) hasOnlyDotfiles(ctx context.Context, l poddata.Location) bool {
	name, isOnHost := s.dirs.Resolve(l).HostPath()
	if !isOnHost {
		return false
	}
	found, err := fscall.Do(ctx, &s.checker.dirReads, name, dirTimeout, func() (bool, error) { return listsOnlyDotfiles(name), nil })
	return err == nil && found
}

func listsOnlyDotfiles(name string) bool {
	dir, err := os.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return false
	}
	defer dir.Close()

	const namesPerRead = 64
	for {
		if names, err := dir.Readdirnames(namesPerRead); err != nil || slices.ContainsFunc(names, isVisible) {
			return errors.Is(err, io.EOF)
		}
	}
}
