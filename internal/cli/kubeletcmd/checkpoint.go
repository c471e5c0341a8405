package kubeletcmd

import (
	"errors"
	"path/filepath"
	"time"

	"github.com/spf13/pflag"

	"github.com/holdfast-dev/holdfast/internal/cli"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
)

// checkpointFlags configure the pod checkpoint, from which a node starts its pods without the API server.
// Upstream has no such feature. They are flags rather than configuration fields, so that one
// configuration file serves both upstream's kubelet and Holdfast's.
type checkpointFlags struct {
	enabled bool
	keyFile string
	maxAge  time.Duration
}

func (f *checkpointFlags) addTo(fs *pflag.FlagSet) {
	fs.BoolVar(&f.enabled, "pod-checkpoint", false, "persist the cluster's pods and their Secrets on disk, and start them after a boot without the API server")
	fs.StringVar(&f.keyFile, "pod-checkpoint-key-file", "", "file with 32 bytes in base64, mode 0600, that encrypt the checkpoint")
	cli.DurationVar(fs, &f.maxAge, "pod-checkpoint-max-age", 0, "how long after the last contact with the API server pods may start from the checkpoint; negative for no limit (default 168h)")
}

// config returns the checkpoint settings for a root directory, or nil if checkpoints are disabled.
func (f *checkpointFlags) config(root string) (*kubelet.Checkpoint, error) {
	if f.enabled {
		return &kubelet.Checkpoint{Dir: filepath.Join(root, "pod-checkpoint"), KeyFile: f.keyFile, MaxAge: f.maxAge}, nil
	}
	if f.keyFile != "" || f.maxAge != 0 {
		return nil, errors.New("--pod-checkpoint-key-file and --pod-checkpoint-max-age have no effect alone: add --pod-checkpoint")
	}
	return nil, nil
}
