package runtimehost

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
)

// bundledHandler is the runtime handler of the bundled runc.
const bundledHandler = "runc"

// A Handler is an additional runtime handler that a RuntimeClass can name. Its JSON keys are those
// of the node's configuration file.
type Handler struct {
	// Name is the RuntimeClass's handler. It is required, and must be a DNS label other than
	// "runc", the bundled handler.
	Name string `json:"name"`
	// Binary is the absolute path of an OCI runtime to use instead of runc, such as /usr/bin/crun.
	// Exactly one of Binary and Shim is required. Pods fail to start while the file is missing.
	Binary string `json:"binary,omitempty"`
	// Shim is the absolute path of a containerd shim, such as
	// /usr/local/bin/containerd-shim-runsc-v1. Its file name determines the runtime type.
	Shim string `json:"shim,omitempty"`
	// ShimConfig is the absolute path of the shim's configuration file. If empty, the shim uses its
	// own default.
	ShimConfig string `json:"shimConfig,omitempty"`
	// Default makes this the handler of new pods without a RuntimeClass. It requires Binary.
	Default bool `json:"default,omitempty"`
}

// defaultHandler returns the name of the handler of pods that specify none.
func (c Config) defaultHandler() string {
	if i := slices.IndexFunc(c.Handlers, func(h Handler) bool { return h.Default }); i >= 0 {
		return c.Handlers[i].Name
	}
	return bundledHandler
}

const shimPrefix = "containerd-shim-"

// parseShimName derives the runtime's name and containerd's runtime type from the shim's file name: for
// example, containerd-shim-runsc-v1 gives runsc and io.containerd.runsc.v1.
func (h Handler) parseShimName() (name, runtimeType string, ok bool) {
	rest, hasPrefix := strings.CutPrefix(filepath.Base(h.Shim), shimPrefix)
	dash := strings.LastIndex(rest, "-")
	hasNameAndVersion := dash > 0 && dash < len(rest)-1
	if !hasPrefix || !hasNameAndVersion {
		return "", "", false
	}
	name = rest[:dash]
	version := rest[dash+1:]
	return name, "io.containerd." + name + "." + version, true
}

// Type returns containerd's runtime type for the handler's shim.
func (h Handler) Type() string {
	_, runtimeType, _ := h.parseShimName()
	return runtimeType
}

// check returns all validation errors of a handler.
func (h Handler) check() error {
	var errs []error
	for _, problem := range validation.IsDNS1123Label(h.Name) {
		errs = append(errs, fmt.Errorf("name: %s", problem))
	}

	if h.Name == bundledHandler {
		errs = append(errs, fmt.Errorf("name: %s is reserved for the bundled handler; choose another name", bundledHandler))
	}
	for field, path := range map[string]string{"binary": h.Binary, "shim": h.Shim, "shimConfig": h.ShimConfig} {
		if path != "" && (!filepath.IsAbs(path) || filepath.Clean(path) != path) {
			errs = append(errs, fmt.Errorf("%s: %q is not a clean absolute path", field, path))
		}
	}

	switch {
	case (h.Binary == "") == (h.Shim == ""):
		errs = append(errs, errors.New("set either binary, an OCI runtime such as /usr/bin/crun, or shim, a containerd shim such as /usr/local/bin/containerd-shim-runsc-v1"))
	case h.Binary != "" && h.ShimConfig != "":
		errs = append(errs, errors.New("shimConfig: requires shim, but the handler sets binary"))
	case h.Default && h.Binary == "":
		errs = append(errs, errors.New("default: requires binary; select a shim with a RuntimeClass"))
	case h.Shim != "":
		if name, _, ok := h.parseShimName(); !ok {
			errs = append(errs, fmt.Errorf("shim: %q is not named %sNAME-VERSION, which determines the runtime type", h.Shim, shimPrefix))
		} else if name == "runc" {
			errs = append(errs, errors.New("shim: the runc shim is bundled; set binary to the OCI runtime that it should run"))
		}
	}
	return errors.Join(errs...)
}

// CheckHandlers returns all validation errors of a list of handlers, each prefixed with field and
// the index.
func CheckHandlers(field string, handlers []Handler) error {
	var errs []error
	seen := map[string]bool{}
	defaultName := ""
	for i, h := range handlers {
		place := fmt.Sprintf("%s[%d]", field, i)
		if err := h.check(); err != nil {
			for problem := range strings.SplitSeq(err.Error(), "\n") {
				errs = append(errs, fielderror.Errorf(place, "%s", problem))
			}
		}
		if seen[h.Name] {
			errs = append(errs, fielderror.Errorf(place, "name: %q is duplicated", h.Name))
		}
		seen[h.Name] = true
		if h.Default && defaultName != "" {
			errs = append(errs, fielderror.Errorf(place, "default: %q is the default already", defaultName))
		} else if h.Default {
			defaultName = h.Name
		}
	}
	return errors.Join(errs...)
}

// warnMissingHandlers logs the handlers whose binary is missing. That is not an error, since it may
// be installed later.
func (c Config) warnMissingHandlers() {
	for _, h := range c.Handlers {
		if path := h.program(); !isExecutable(path) {
			c.Log.Warn("runtime handler's binary is missing; its pods cannot start", "runtime", h.Name, "path", path)
		}
	}
}

// CheckHandlerProgram returns an error if the named handler is among handlers and its program cannot
// be run. The name "" stands for the default handler.
func CheckHandlerProgram(handlers []Handler, name string) error {
	for _, h := range handlers {
		selected := h.Name == name || (name == "" && h.Default)
		if selected && !isExecutable(h.program()) {
			return fmt.Errorf("%s, the program of the runtime handler %s, is missing or not executable", h.program(), h.Name)
		}
	}
	return nil
}

// program returns the path of the handler's OCI runtime or shim.
func (h Handler) program() string { return cmp.Or(h.Binary, h.Shim) }

func isExecutable(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir() && info.Mode()&0o111 != 0
}
