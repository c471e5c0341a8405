package gitconfig

import (
	"errors"

	"github.com/holdfast-dev/holdfast/internal/lib/credentialfile"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
)

// CheckFiles returns an error for each file of the settings that a fetch could not use.
func (s Settings) CheckFiles() error {
	_, err := s.ReadFiles()
	return err
}

// ReadFiles returns the cleaned content of the files that the settings name, by path.
func (s Settings) ReadFiles() (map[string][]byte, error) {
	token := func(data []byte) ([]byte, error) {
		token, err := credentialfile.Token(data)
		return []byte(token), err
	}
	publicKeys := func(data []byte) ([]byte, error) { return credentialfile.Clean(data), nil }

	contents := map[string][]byte{}
	var errs []error
	for _, file := range []struct {
		field, path string
		parse       func([]byte) ([]byte, error)
	}{
		{"tokenFile", s.TokenFile, token},
		{"caFile", s.CAFile, credentialfile.Certificates},
		{"sshKeyFile", s.SSHKeyFile, credentialfile.SSHKey},
		{"knownHostsFile", s.KnownHostsFile, publicKeys},
		{"allowedSignersFile", s.AllowedSignersFile, publicKeys},
	} {
		if file.path == "" {
			continue
		}
		content, err := credentialfile.Read(file.path, file.parse)
		if err != nil {
			errs = append(errs, fielderror.Errorf("manifestRepository."+file.field, "%w", err))
		}
		contents[file.path] = content
	}
	return contents, errors.Join(errs...)
}
