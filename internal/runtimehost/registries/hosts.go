package registries

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
)

// header marks the files that Holdfast manages. Changing it would orphan existing files.
const header = "# Written by Holdfast from images.mirrors of the node's configuration; changes made here are lost.\n"

const hostsFile = "hosts.toml"

// WriteHosts writes the mirrors to dir, which containerd reads at each pull, and removes the files of
// mirrors that are no longer configured. Files that Holdfast did not write are left unchanged; it is an
// error if such a file covers the same registry as a mirror.
func (a Access) WriteHosts(dir string) error {
	var errs []error
	desired := map[string]bool{}
	for _, m := range a.mirrors {
		desired[m.dirName()] = true
		if err := m.write(dir, a.cfg.DisableFallback); err != nil {
			errs = append(errs, fmt.Errorf("the mirror of %s: %w", m.Registry, err))
		}
	}

	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return errors.Join(append(errs, err)...)
	}

	for _, e := range entries {
		path := filepath.Join(dir, e.Name(), hostsFile)
		// If the registries file is unusable, its mirrors are unknown, so no file can be shown to be stale.
		if a.incomplete || desired[e.Name()] || !isManaged(path) {
			continue
		}
		errs = append(errs, os.Remove(path))
		_ = os.Remove(filepath.Dir(path)) // fails harmlessly if it contains other files
	}
	return errors.Join(errs...)
}

// dirName returns the name of the directory in which containerd looks up the registry.
func (m Mirror) dirName() string {
	if m.Registry == "*" {
		return "_default"
	}
	return m.Registry
}

func isManaged(path string) bool {
	data, err := os.ReadFile(path)
	return err == nil && bytes.HasPrefix(data, []byte(header))
}

func (m Mirror) write(dir string, noFallback bool) error {
	path := filepath.Join(dir, m.dirName(), hostsFile)
	want, err := m.hostsTOML(noFallback)
	if err != nil {
		return err
	}

	old, err := os.ReadFile(path)
	switch {
	case err == nil && bytes.Equal(old, want):
		return nil // a warm start is faster without the write and its sync
	case err == nil && !bytes.HasPrefix(old, []byte(header)):
		return fmt.Errorf("%s was not written by Holdfast and already configures %s: remove that file, or this mirror", path, m.Registry)
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return err
	}

	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return atomicfile.Write(path, want, 0o644)
}

// hostsTOML returns the hosts.toml of one registry. containerd tries the file's hosts, and then its server,
// which defaults to the registry itself.
//
// With noFallback, the last endpoint becomes the server, so that the registry is not tried. It also becomes
// the server if it is the registry itself; otherwise containerd would retry the same host without its TLS
// settings.
func (m Mirror) hostsTOML(noFallback bool) ([]byte, error) {
	var b bytes.Buffer
	b.WriteString(header)
	endpoints := m.Endpoints
	if last := endpoints[len(endpoints)-1]; noFallback || sameHost(last.host(), m.Registry) {
		endpoints = endpoints[:len(endpoints)-1]
		if err := last.writeTOML(&b, "server = ", "", ""); err != nil {
			return nil, err
		}
	}
	for _, e := range endpoints {
		if err := e.writeTOML(&b, "\n[host.", "]", "  "); err != nil {
			return nil, err
		}
	}
	return b.Bytes(), nil
}

func (e Endpoint) host() string {
	u, err := url.Parse(e.URL)
	if err != nil {
		return ""
	}
	return u.Host
}

// writeTOML writes an endpoint to a hosts.toml: the quoted URL between before and after, and then the
// settings, each with indent. It encodes values as JSON, whose strings and arrays of strings are valid TOML.
func (e Endpoint) writeTOML(b *bytes.Buffer, before, after, indent string) error {
	var errs []error
	put := func(key string, value any) {
		data, err := json.Marshal(value)
		errs = append(errs, err)
		fmt.Fprintf(b, "%s%s = %s\n", indent, key, data)
	}
	name, err := json.Marshal(e.URL)
	errs = append(errs, err)
	b.WriteString(before)
	b.Write(name)
	b.WriteString(after)
	b.WriteString("\n")

	capabilities := e.Capabilities
	if len(capabilities) == 0 {
		capabilities = []string{"pull", "resolve"}
	}

	put("capabilities", capabilities)
	if e.OverridePath {
		put("override_path", true)
	}
	if e.CAFile != "" {
		put("ca", e.CAFile)
	}
	if e.ClientCertFile != "" {
		put("client", [][]string{{e.ClientCertFile, e.ClientKeyFile}})
	}

	if e.InsecureSkipVerify {
		put("skip_verify", true)
	}
	return errors.Join(errs...)
}
