// Package hostimage builds container images from the host's programs, for tests without a registry.
//
// The image of a server has the paths, volumes, stop signal and main variables of the official image,
// and also starts as root, so that ordinary manifests work with it.
package hostimage

import (
	"debug/elf"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// ProgramFiles returns the files of an image with programs of the host and their libraries. programs
// maps a path in the image to a path on the host.
func ProgramFiles(t *testing.T, programs map[string]string) map[string]ociimage.File {
	t.Helper()
	files := map[string]ociimage.File{}
	for path, source := range programs {
		files[path] = ociimage.File{Mode: 0o755, Content: read(t, source)}
		for _, library := range sharedLibraries(t, source) {
			files[library] = ociimage.File{Mode: 0o755, Content: read(t, library)}
		}
	}
	return files
}

// sharedLibraries returns the paths of a program's loader and libraries.
func sharedLibraries(t *testing.T, program string) []string {
	t.Helper()
	file, err := elf.Open(program)
	testkit.Must(t, err)
	defer func() { _ = file.Close() }()
	interp := file.Section(".interp")
	if interp == nil {
		return nil
	}
	loader, err := interp.Data() // ldd omits it for a program without libraries
	testkit.Must(t, err)

	paths := []string{strings.TrimRight(string(loader), "\x00")}
	listing, err := exec.CommandContext(t.Context(), "ldd", program).CombinedOutput()
	if err != nil {
		t.Fatalf("ldd: %v\n%s", err, listing)
	}
	for _, match := range regexp.MustCompile(`=> (/\S+)`).FindAllStringSubmatch(string(listing), -1) {
		paths = append(paths, match[1])
	}
	return paths
}

// ServerFiles is like ProgramFiles, and adds a user and the tools that an entrypoint needs.
func ServerFiles(t *testing.T, user string, programs map[string]string) map[string]ociimage.File {
	t.Helper()
	for _, name := range []string{"sh", "id", "mkdir", "chown", "chmod", "setpriv"} {
		programs["/bin/"+name] = Program(t, name)
	}
	files := ProgramFiles(t, programs)
	files["/tmp"] = ociimage.File{Mode: fs.ModeDir | fs.ModeSticky | 0o777}
	files["/etc/passwd"] = ociimage.File{Mode: 0o644, Content: []byte("root:x:0:0::/:/bin/sh\n" + user + ":x:999:999::/:/bin/sh\n")}
	files["/etc/group"] = ociimage.File{Mode: 0o644, Content: []byte("root:x:0:\n" + user + ":x:999:\n")}
	return files
}

// Program returns the path of a program that the test needs.
func Program(t *testing.T, name string) string {
	t.Helper()
	testenv.Need(t, name)
	path, err := exec.LookPath(name)
	testkit.Must(t, err)
	return path
}

// AddFiles adds the host's regular files that match the patterns, at the same paths.
func AddFiles(t *testing.T, files map[string]ociimage.File, patterns ...string) {
	t.Helper()
	for _, path := range glob(t, patterns...) {
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			continue // a directory, or a link to a dictionary that is not installed
		}
		files[path] = ociimage.File{Mode: 0o644, Content: read(t, path)}
	}
}

func glob(t *testing.T, patterns ...string) []string {
	t.Helper()
	var found []string
	for _, pattern := range patterns {
		matches, err := filepath.Glob(pattern)
		testkit.Must(t, err)
		found = append(found, matches...)
	}
	return found
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	testkit.Must(t, err)
	return content
}
