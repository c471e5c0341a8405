package credentialprovider

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	yamlv3 "go.yaml.in/yaml/v3"
	kubeletconfig "k8s.io/kubelet/config/v1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/lib/regularfile"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// The API versions of the configuration file and of the plugin protocol. Like upstream, the package
// accepts all of them; they have the same shape.
var (
	fileVersions = []string{"kubelet.config.k8s.io/v1", "kubelet.config.k8s.io/v1beta1", "kubelet.config.k8s.io/v1alpha1"}
	// latestProtocol is the only protocol version that supports service account tokens.
	latestProtocol   = "credentialprovider.kubelet.k8s.io/v1"
	protocolVersions = []string{latestProtocol, "credentialprovider.kubelet.k8s.io/v1beta1", "credentialprovider.kubelet.k8s.io/v1alpha1"}
)

const fileKind = "CredentialProviderConfig"

// maxSize limits one configuration file, in bytes.
const maxSize = 1 << 20

// A ProviderConfig is a loaded CredentialProviderConfig: the node's providers, in query order.
type ProviderConfig struct {
	Providers []kubeletconfig.CredentialProvider
	BinDir    string // contains the plugin binaries, named after their providers
	// Hash is the hash of the files' content, as in upstream's metric.
	Hash string
}

// LoadConfig reads the file at path or, if path is a directory, its *.json, *.yaml and *.yml files
// in name order. The plugin binaries must be in binDir. The error lists every problem found.
func LoadConfig(path, binDir string) (*ProviderConfig, error) {
	files, err := configFiles(path)
	if err != nil {
		return nil, err
	}
	if err := checkBinDir(binDir); err != nil {
		return nil, err
	}

	c := &ProviderConfig{BinDir: binDir}
	hash := sha256.New()
	var errs []error
	seen := map[string]string{} // location of each provider name
	for _, file := range files {
		data, _, err := regularfile.ReadAll(file, maxSize)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		// The length prefix prevents different lists of files from having the same hash.
		if err := binary.Write(hash, binary.BigEndian, uint64(len(data))); err != nil {
			return nil, err
		}
		hash.Write(data)
		providers, err := decodeConfig(data)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", file, err))
			continue
		}
		for i := range providers {
			at := fmt.Sprintf("%s: providers[%d]", file, i)
			p := &providers[i]
			errs = append(errs, check(at, p), checkBinary(at, p.Name, binDir))
			if first, ok := seen[p.Name]; ok && p.Name != "" {
				errs = append(errs, fmt.Errorf("%s.name: %q is a duplicate; first defined in %s", at, p.Name, first))
			}
			seen[p.Name] = at
			c.Providers = append(c.Providers, *p)
		}
	}
	c.Hash = fmt.Sprintf("sha256:%x", hash.Sum(nil))
	return c, errors.Join(errs...)
}

// configFiles returns the files to read, sorted.
func configFiles(path string) ([]string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		return []string{path}, nil
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, err
	}
	var files []string
	for _, e := range entries { // sorted
		if !e.IsDir() && slices.Contains([]string{".json", ".yaml", ".yml"}, filepath.Ext(e.Name())) {
			files = append(files, filepath.Join(path, e.Name()))
		}
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("%s contains no *.json, *.yaml or *.yml", path)
	}
	return files, nil
}

// decodeConfig decodes one file strictly, because the user may rely on a field that would otherwise
// be ignored.
func decodeConfig(data []byte) ([]kubeletconfig.CredentialProvider, error) {
	data, err := textfile.DecodeConfig(data)
	if err != nil {
		return nil, err
	}
	var doc, more yamlv3.Node
	dec := yamlv3.NewDecoder(bytes.NewReader(data))
	if err := dec.Decode(&doc); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if err := dec.Decode(&more); !errors.Is(err, io.EOF) {
		return nil, errors.Join(errors.New("file contains more than one document"), err)
	}

	var head struct {
		APIVersion string `json:"apiVersion"`
		Kind       string `json:"kind"`
	}
	if err := yaml.Unmarshal(data, &head); err != nil {
		return nil, err
	}
	if head.Kind != fileKind || !slices.Contains(fileVersions, head.APIVersion) {
		return nil, fmt.Errorf("apiVersion is %q and kind is %q; want %q and %q", head.APIVersion, head.Kind, fileVersions[0], fileKind)
	}

	var config kubeletconfig.CredentialProviderConfig
	if err := yaml.UnmarshalStrict(data, &config); err != nil {
		return nil, locateError(&doc, err)
	}
	if len(config.Providers) == 0 {
		return nil, errors.New("providers: must not be empty")
	}

	for i := range config.Providers {
		if head.APIVersion != fileVersions[0] && config.Providers[i].TokenAttributes != nil {
			return nil, fmt.Errorf("providers[%d].tokenAttributes: requires apiVersion %s", i, fileVersions[0])
		}
	}
	return config.Providers, nil
}

// locateError adds the provider's index and line number to a decoding error, if the error is within
// a provider.
func locateError(doc *yamlv3.Node, decodeErr error) error {
	var file struct {
		Providers []yamlv3.Node `yaml:"providers"`
	}
	if err := doc.Decode(&file); err != nil {
		return cause(decodeErr)
	}
	for i := range file.Providers {
		var provider kubeletconfig.CredentialProvider
		text, err := yamlv3.Marshal(&file.Providers[i])
		if err == nil {
			err = yaml.UnmarshalStrict(text, &provider)
		}
		if err != nil {
			return fmt.Errorf("line %d: providers[%d]: %w", file.Providers[i].Line, i, cause(err))
		}
	}
	return cause(decodeErr)
}

// cause returns the innermost error. The decoder's wrapping means nothing to the author of the
// file.
func cause(err error) error {
	for next := errors.Unwrap(err); next != nil; next = errors.Unwrap(err) {
		err = next
	}
	return err
}

// checkBinDir validates the plugin directory.
func checkBinDir(dir string) error {
	info, err := os.Stat(dir)
	const worldWritable = 0o002
	switch {
	case err != nil:
		return fmt.Errorf("plugin directory: %w", err)
	case !info.IsDir():
		return fmt.Errorf("%s is not a directory", dir)
	case info.Mode()&worldWritable != 0 && info.Mode()&os.ModeSticky == 0:
		return fmt.Errorf("plugin directory %s is world-writable (mode %04o), but plugins run with the node's privileges: run %s",
			dir, info.Mode().Perm(), shellword.Command("chmod o-w", dir))
	}
	return nil
}

// checkBinary validates a provider's plugin binary. at is the provider's location in the configuration,
// for the error.
func checkBinary(at, name, binDir string) error {
	if checkName(name) != nil {
		return nil // reported by check
	}
	path := filepath.Join(binDir, name)
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return fmt.Errorf("%s.name: plugin binary: %w", at, err)
	case !info.Mode().IsRegular() || info.Mode().Perm()&0o111 == 0:
		return fmt.Errorf("%s.name: %s is not an executable file: it has mode %v", at, path, info.Mode())
	case info.Mode().Perm()&0o022 != 0:
		return fmt.Errorf("%s.name: %s is writable by other users (mode %04o), but runs with the node's privileges: run %s",
			at, path, info.Mode().Perm(), shellword.Command("chmod 755", path))
	}
	return nil
}
