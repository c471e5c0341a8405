package kubeletcmd

import (
	"errors"
	"path/filepath"
	"time"

	"github.com/spf13/pflag"

	"github.com/holdfast-dev/holdfast/internal/kubelet"
)

// checkpointFlags are the flags that upstream's kubelet lacks. They are no fields, so
// that one configuration file serves nodes of both kinds.
type checkpointFlags struct {
	on      bool
	keyFile string
	maxAge  time.Duration
}

func (f *checkpointFlags) addTo(fs *pflag.FlagSet) {
	fs.BoolVar(&f.on, "pod-checkpoint", false, "keep the cluster's pods and their Secrets on disk, and start them after a boot without the API server")
	fs.StringVar(&f.keyFile, "pod-checkpoint-key-file", "", "file with 32 bytes in base64, mode 0600, that encrypt the checkpoint")
	fs.DurationVar(&f.maxAge, "pod-checkpoint-max-age", 0, "how long after the API server's last answer pods are started without it; negative: for ever (default 168h)")
}

// in returns the checkpoint of a node with that root folder; nil: it has none.
func (f *checkpointFlags) in(root string) (*kubelet.Checkpoint, error) {
	if f.on {
		return &kubelet.Checkpoint{Dir: filepath.Join(root, "pod-checkpoint"), KeyFile: f.keyFile, MaxAge: f.maxAge}, nil
	}
	if f.keyFile != "" || f.maxAge != 0 {
		return nil, errors.New("--pod-checkpoint-key-file and --pod-checkpoint-max-age have no effect alone: add --pod-checkpoint")
	}
	return nil, nil
}
