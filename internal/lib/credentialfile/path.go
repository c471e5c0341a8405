package credentialfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
)

var (
	// conventionalPath matches a path below an ordinary top-level directory, or with the suffix of a credential file.
	conventionalPath = regexp.MustCompile(`^/[a-z][a-z0-9._-]*/|^[\w./-]+\.(key|pem|txt|env|json|ya?ml)$`)
	firstElement     = regexp.MustCompile(`^/*[^/]*`)
)

// IsPath reports whether a setting that should name a credential's file evidently does: it has a conventional
// form, or its first element exists. Any other value may be the credential itself, and must not be quoted.
// A relative path starts at dir, or at the working directory if dir is "".
func IsPath(dir, value string) bool {
	if conventionalPath.MatchString(value) {
		return true
	}
	first := firstElement.FindString(value)
	if !filepath.IsAbs(first) {
		first = filepath.Join(dir, first)
	}
	_, err := os.Lstat(first)
	return err == nil || errors.Is(err, fs.ErrPermission)
}
