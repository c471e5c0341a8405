// Package kubeconfigfile explains why client-go has rejected a kubeconfig. client-go's own errors quote parts of
// the file, such as a token that is not valid YAML, or all users if two have the same name.
package kubeconfigfile

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/holdfast-dev/holdfast/internal/lib/credentialfile"
	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// maxSize bounds a file, in bytes. It allows for thousands of clusters.
const maxSize = 64 << 20

// Explain replaces err, with which client-go has rejected the files, by an error that quotes no credential.
func Explain(err error, files ...string) error {
	for _, file := range files {
		data, _, errRead := regularfile.ReadAll(file, maxSize)
		if errRead != nil {
			continue // err has the cause, unless the file is optional
		}
		config, errLoad := clientcmd.Load(data)
		if errLoad != nil {
			return fmt.Errorf("%s is not a kubeconfig: %w", file, describe(data, errLoad))
		}
		for name, user := range config.AuthInfos {
			for _, path := range []string{user.ClientKey, user.TokenFile} {
				if path != "" && strings.Contains(err.Error(), filepath.Clean(path)) && !credentialfile.IsPath(filepath.Dir(file), path) {
					return fmt.Errorf("%s: the client-key or tokenFile of the user %q names no file; the credential itself belongs in client-key-data or token", file, name)
				}
			}
		}
	}
	return err
}

// quotable matches the parts of the decoder's errors that have no credential.
var quotable = regexp.MustCompile(`line \d+: [^"\n]*$|duplicate name "[\w@:./-]*"|illegal base64 data|cannot unmarshal \w+ into Go struct field \S+|no kind "\w*" is registered`)

// describe returns the cause of a decoder's error, and its remedy.
func describe(data []byte, err error) error {
	text, errText := textfile.DecodeConfig(data)
	if errText != nil {
		return errText
	}
	if line := textfile.TabIndented(text); line > 0 && !json.Valid(text) {
		return fmt.Errorf("line %d: indent with spaces, not with a tab", line)
	}
	cause := cmp.Or(quotable.FindString(err.Error()), "it cannot be decoded")
	return fmt.Errorf(`%s; copy the file again, or run "kubectl config view --kubeconfig FILE" for details`, cause)
}
