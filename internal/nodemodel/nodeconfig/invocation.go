package nodeconfig

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/linux/systemdunit"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// An Invocation records how a node was started, so that a later start can repeat it.
type Invocation struct {
	// Flags are the flags of `holdfast up` that configure the node, as --name=value. Nil means
	// unknown: earlier releases saved only the resulting settings.
	Flags []string `json:"flags,omitzero"`
	// Dir is the working directory, at which relative paths start.
	Dir string `json:"dir,omitempty"`
	// Unit is the systemd service that runs the node, if any.
	Unit systemdunit.Unit `json:"unit,omitempty"`
}

// ConfigFile returns the path of the start's configuration file, or "".
func (i Invocation) ConfigFile() string {
	for _, flag := range i.Flags {
		if file, ok := strings.CutPrefix(flag, "--config="); ok {
			return AnchorPath(i.Dir, file)
		}
	}
	return ""
}

// Omitted returns the flags of last that i lacks. It compares only the names of flags, not their values.
func (i Invocation) Omitted(last Invocation) []string {
	if i.Flags == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(last.Flags), func(flag string) bool {
		name, _, _ := strings.Cut(flag, "=")
		if name == "--node-name" {
			return true // The node retains its name without the flag.
		}
		return slices.ContainsFunc(i.Flags, func(f string) bool { return strings.HasPrefix(f, name+"=") })
	})
}

// CheckName rejects a start under another node name than that of the last start. Pods and volumes in the store are
// bound to the Node of that name.
func CheckName(in *instance.Instance, last, next Config) error {
	if last.NodeName == "" || last.NodeName == next.NodeName {
		return nil
	}
	if _, err := os.Stat(in.Path("etcd")); os.IsNotExist(err) {
		return nil
	}
	return fmt.Errorf(`nodeName %q: the node in %s is named %q, and its pods and volumes are bound to that name: omit --node-name and nodeName, or run "holdfast uninstall" first`,
		next.NodeName, in.Root, last.NodeName)
}
