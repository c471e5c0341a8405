package handover

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
)

// StaticConfig describes a node's static pods.
type StaticConfig struct {
	Root      string // the kubelet's root directory
	Node      string // the node's name
	Path, URL string // staticPodPath and staticPodURL
	StateFile string // records the adopted UIDs
}

// StaticPods retains the UIDs under which an upstream kubelet started static pods. Its methods are
// safe for concurrent use.
//
// A manifest's pod is adopted if the root directory has a pod with the UID that upstream computes
// for that manifest. The result is recorded, because that UID changes with the manifest's path and
// with the Kubernetes version, and neither may restart the pod.
type StaticPods struct {
	cfg StaticConfig
	log *slog.Logger

	mu      sync.Mutex              // guards the fields below
	adopted map[types.UID]types.UID // upstream's UID, by the UID that Holdfast computes
	unsaved bool                    // adopted has changes that the state file lacks
}

const stateVersion = 1

// state is the content of the state file.
type state struct {
	Version int                     `json:"version"`
	UIDs    map[types.UID]types.UID `json:"uids"` // upstream's UID, by the UID that Holdfast computes
}

// NewStaticPods reads the state file. A damaged one is logged and later replaced.
func NewStaticPods(cfg StaticConfig, log *slog.Logger) (*StaticPods, error) {
	s := &StaticPods{cfg: cfg, log: log, adopted: map[types.UID]types.UID{}}
	saved, err := statefile.Load[state](cfg.StateFile, stateVersion)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case errors.Is(err, statefile.ErrDamaged):
		log.Warn("cannot decode the UIDs of adopted static pods; computing them again", "path", cfg.StateFile, "err", err)
	case err != nil:
		return nil, fmt.Errorf("read the UIDs of adopted static pods: %w", err)
	case saved.UIDs != nil:
		s.adopted = saved.UIDs
	}
	return s, nil
}

// Adopt returns the UID under which an upstream kubelet started the pod of a document, or "". own is
// the UID that the pod has otherwise. If the result cannot be recorded, the next call tries again.
func (s *StaticPods) Adopt(d manifest.Document, source string, own types.UID) types.UID {
	s.mu.Lock()
	defer s.mu.Unlock()
	uid := s.lookupLocked(d, source, own)
	if uid != s.adopted[own] {
		s.log.Info("adopting a static pod of the upstream kubelet", "pod", d.Key.String(), "podUID", uid)
		s.adopted[own] = uid
		s.unsaved = true
	}
	if s.unsaved {
		err := s.saveLocked()
		s.unsaved = err != nil
		if s.unsaved {
			s.log.Warn("cannot record the UIDs of adopted static pods", "path", s.cfg.StateFile, "err", err)
		}
	}
	return uid
}

// lookup returns the result of Adopt, without recording it.
func (s *StaticPods) lookup(d manifest.Document, source string, own types.UID) types.UID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lookupLocked(d, source, own)
}

func (s *StaticPods) lookupLocked(d manifest.Document, source string, own types.UID) types.UID {
	uids, err := staticpod.UpstreamUIDs(d.AsDecoded(), s.cfg.Node, source, s.location(d, source))
	if err != nil {
		s.log.Warn("cannot determine whether the upstream kubelet started a static pod", "pod", d.Key.String(), "err", err)
	}
	for _, uid := range uids {
		if exists(criconfig.PodDir(s.cfg.Root, uid)) {
			return uid
		}
	}
	return s.adopted[own]
}

// location returns the path or URL from which an upstream kubelet reads a document.
func (s *StaticPods) location(d manifest.Document, source string) string {
	if source == staticpod.SourceHTTP {
		return s.cfg.URL
	}
	if isFile(s.cfg.Path) {
		return s.cfg.Path
	}
	return filepath.Join(s.cfg.Path, d.File)
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir()
}

func (s *StaticPods) saveLocked() error {
	return statefile.Save(s.cfg.StateFile, state{Version: stateVersion, UIDs: s.adopted})
}
