package holdfastcmd

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// selectedNode returns the node that --root-dir selects, for the commands that a message suggests.
func selectedNode(cmd *cobra.Command) *instance.Instance {
	flag := cmd.Flag("root-dir")
	if flag == nil || !flag.Changed || flag.Value.String() == "" {
		return &instance.Instance{Root: instance.DefaultRoot}
	}
	return &instance.Instance{Root: flag.Value.String()}
}

// suggest returns the command with args for the node that --root-dir selects.
func suggest(cmd *cobra.Command, args ...string) shellword.Line {
	return selectedNode(cmd).WithRootDir(shellword.Command("holdfast", args...))
}

var suggestedCommand = regexp.MustCompile(`"holdfast [^"]*"`)

// suggestsDefaultNode reports whether a message suggests a command that would act on the default root directory.
// own is the command that has failed, which a message may name.
func suggestsDefaultNode(message, own string) bool {
	return slices.ContainsFunc(suggestedCommand.FindAllString(message, -1), func(command string) bool {
		return command != `"`+own+`"` && !strings.Contains(command, " --root-dir ") && !strings.Contains(command, "--help")
	})
}

// commandName returns the name that runs the binary at exe: "holdfast" if PATH leads to it,
// and its path otherwise.
func commandName(exe string) string {
	found, err := exec.LookPath("holdfast")
	if err == nil {
		found, err = filepath.EvalSymlinks(found)
	}
	isInPath := err == nil && found == exe
	if exe == "" || isInPath {
		return "holdfast"
	}
	return exe
}

// hasManifests reports whether a node has a remote source, or a manifest or a subdirectory in its manifest directory.
func hasManifests(cfg nodeconfig.Config) bool {
	if cfg.ManifestURL.URL != "" || cfg.ManifestRepository.URL != "" {
		return true
	}
	entries, _ := os.ReadDir(cfg.ManifestDir) // The node reports a directory that cannot be read.
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		return manifest.IsManifest(e.Name()) || (e.IsDir() && !strings.HasPrefix(e.Name(), "."))
	})
}

// firstExample returns the path of hello.yaml in the installation or the checkout that the binary
// at exe belongs to, or a placeholder.
func firstExample(exe string) string {
	for _, dir := range []string{"share/holdfast/examples", "examples"} {
		path := filepath.Join(exe, "..", "..", dir, "hello.yaml")
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	return "MANIFEST.yaml"
}
