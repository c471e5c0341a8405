package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

var (
	licenceFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice)([-_].*)?(\.md|\.txt|\.bsd|\.mit|\.mpl-2\.0|\.code)?$`)
	upperCase   = regexp.MustCompile(`[A-Z]`)
)

// notices returns the licence and notice files of a document's libraries, from Go's module cache.
func notices(ctx context.Context, doc document) ([]byte, error) {
	env, err := exec.CommandContext(ctx, "go", "env", "GOROOT", "GOMODCACHE").Output()
	if err != nil {
		return nil, fmt.Errorf("go env: %w", err)
	}
	goroot, cache, _ := strings.Cut(strings.TrimSpace(string(env)), "\n")
	out := bytes.NewBufferString("Holdfast's binaries contain the following third-party software.\n")
	for _, c := range doc.Components {
		if c.PURL == "" {
			continue
		}
		fmt.Fprintf(out, "\n======== %s %s\n", c.Name, c.Version)
		switch {
		case strings.HasPrefix(c.PURL, "pkg:"+cLibrary):
			// Both glibc and libseccomp have this licence.
			out.WriteString("\nLinked statically, unmodified, under the GNU Lesser General Public License 2.1:\nhttps://www.gnu.org/licenses/old-licenses/lgpl-2.1.txt\n")
		case c.Name == "stdlib":
			err = copyLicences(out, goroot)
		default:
			// The cache writes an upper-case letter as "!" and the lower-case one.
			escaped := upperCase.ReplaceAllString(c.Name+"@"+c.Version, "!$0")
			err = copyLicences(out, filepath.Join(cache, strings.ToLower(escaped)))
		}
		if err != nil {
			return nil, fmt.Errorf("read the licence of %s: %w", c.Name, err)
		}
	}
	return out.Bytes(), nil
}

func copyLicences(out *bytes.Buffer, dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.IsDir() || !licenceFile.MatchString(e.Name()) {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "\n-------- %s\n%s", e.Name(), text)
	}
	return nil
}
