package upflags

import (
	"os"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// The variables with which a container image sets defaults. Unlike the image's command, they also
// apply when the user gives a command of their own.
const (
	manifestDirVariable = "HOLDFAST_MANIFEST_DIR"
	bindAddressVariable = "HOLDFAST_BIND_ADDRESS"
)

// applyEnvironment fills in the settings that neither a flag nor the configuration file has. last is
// the configuration of the last start.
func applyEnvironment(cfg *nodeconfig.Config, last nodeconfig.Config) {
	if cfg.BindAddress == nil {
		cfg.BindAddress = defaultAddresses()
	}
	dir := os.Getenv(manifestDirVariable)
	if cfg.ManifestDir != "" || dir == "" {
		return
	}
	// The directory of the last start is used even if it is no longer mounted, which is then reported as a
	// problem. A switch to the empty default directory would prune every workload.
	if _, err := os.Stat(dir); err == nil || last.ManifestDir == dir {
		cfg.ManifestDir = dir
	}
}

func defaultAddresses() []string {
	if list := os.Getenv(bindAddressVariable); list != "" {
		return strings.Split(list, ",")
	}
	return nil
}
