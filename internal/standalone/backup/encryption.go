package backup

import (
	"cmp"
	"fmt"
	"io"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring/sealedfile"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
)

// writeSealed is writeAtomically for a backup, which is encrypted if the node encrypts its Secrets:
// its manifests and keys are as sensitive as they are.
func writeSealed(in *instance.Instance, path string, reserve uint64, write func(io.Writer) error) error {
	return writeAtomically(path, reserve, func(w io.Writer) error {
		sealed, err := sealedfile.NewWriter(w, in.Path("state"))
		if err != nil {
			return err
		}
		if err := write(sealed); err != nil {
			return err
		}
		return sealed.Close()
	})
}

// keyFileOf returns the key file that the node in root uses, or would use.
func keyFileOf(root string) string {
	in := instance.Instance{Root: root}
	settings, _ := keyring.ReadSettings(in.Path("state")) // with damaged settings, the default is the best guess
	return cmp.Or(settings.KeyFile, in.Path("encryption.key"))
}

// unseal returns the content of a backup that may be encrypted.
func unseal(file io.Reader, keyFile string) (*sealedfile.Reader, error) {
	content, err := sealedfile.NewReader(file, keyFile)
	if err != nil {
		return nil, fmt.Errorf("%w (restore takes another key file with --encryption-key-file)", err)
	}
	return content, nil
}
