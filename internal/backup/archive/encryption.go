package archive

import (
	"cmp"
	"fmt"
	"io"

	"github.com/holdfast-dev/holdfast/internal/lib/keyring"
	"github.com/holdfast-dev/holdfast/internal/lib/keyring/sealedfile"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// Seal calls write with a writer that leads to w. That writer encrypts if the node encrypts its Secrets,
// because the manifests and keys in a backup are as sensitive as the Secrets.
func Seal(in *instance.Instance, w io.Writer, write func(io.Writer) error) error {
	sealed, err := sealedfile.NewWriter(w, in.Path("state"))
	if err != nil {
		return err
	}
	if err := write(sealed); err != nil {
		return err
	}
	return sealed.Close()
}

// KeyFileOf returns the key file that the node in root uses, or would use.
func KeyFileOf(root string) string {
	in := instance.Instance{Root: root}
	settings, _ := keyring.ReadSettings(in.Path("state")) // with damaged settings, the default is the best guess
	return cmp.Or(settings.KeyFile, in.Path(instance.KeyFile))
}

// unseal returns the content of a backup that may be encrypted.
func unseal(file io.Reader, keyFile string) (*sealedfile.Reader, error) {
	content, err := sealedfile.NewReader(file, keyFile)
	if err != nil {
		return nil, fmt.Errorf("%w (restore takes another key file with --encryption-key-file)", err)
	}
	return content, nil
}
