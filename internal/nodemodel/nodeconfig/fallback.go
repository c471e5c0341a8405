package nodeconfig

import (
	"math"
	"os"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
	"github.com/holdfast-dev/holdfast/internal/localapi/auditlog"
)

// A Fallback says why a node runs with its last good settings. The operator's present intent is unknown,
// so such a node prunes no object and erases no data.
type Fallback struct {
	// Cause is the error of the present settings, and File their configuration file, if any.
	Cause error
	File  string

	// Good are the last good settings, and Changes describes how the node departs from them. AsFallback
	// sets both.
	Good    Config
	Changes []string
}

// AsFallback returns the complete configuration with which a node falls back to c, its last good
// settings. stillNamed are the bind addresses that the present settings name. The API listens only on the
// addresses that both c and stillNamed have.
//
// c is not validated. It was valid once, and a file that it names may be the cause of the fallback.
func (c Config) AsFallback(f Fallback, stillNamed []string) (Config, error) {
	f.Good = c
	f.Changes = nil
	c.Fallback = &f

	c.BindAddress = nil
	for _, address := range f.Good.BindAddress {
		if slices.Contains(stillNamed, address) {
			c.BindAddress = append(c.BindAddress, address)
		} else {
			f.Changes = append(f.Changes, "the API does not listen on "+address)
		}
	}

	// A fallback erases no data, and so removes no snapshot.
	c.Snapshots.Retain = new(math.MaxInt32)

	// A start with the new settings may have encrypted the Secrets. If EncryptSecrets is unset, the node
	// leaves them as they are.
	decrypts := c.Security.EncryptSecrets != nil && !*c.Security.EncryptSecrets
	unsetMeansEncrypt := c.Security.Profile == Hardened || c.Security.EncryptionKeyFile != ""
	if decrypts && !unsetMeansEncrypt {
		c.Security.EncryptSecrets = nil
	}

	if audit := &c.Security.Audit; audit.On() {
		if _, err := auditlog.LoadPolicy(audit.PolicyFile); err != nil {
			audit.Enabled = new(true)
			audit.PolicyFile = ""
			f.Changes = append(f.Changes, "the audit log has the built-in policy")
		}
	}
	return c.withDefaults()
}

// NamedAddresses returns the value of bindAddress in a configuration file that may be invalid.
func NamedAddresses(file string) []string {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil
	}
	data, err = textfile.DecodeConfig(data)
	if err != nil {
		return nil
	}
	var settings struct {
		BindAddress []string `json:"bindAddress"`
	}
	if yaml.Unmarshal(data, &settings) == nil {
		return settings.BindAddress
	}
	// The syntax error may be in another section.
	section := topLevelKey(string(data), "bindAddress")
	if yaml.Unmarshal([]byte(section), &settings) == nil {
		return settings.BindAddress
	}
	return nil
}

// topLevelKey returns the lines of a YAML document that contain a top-level key and its value.
func topLevelKey(document, key string) string {
	var section strings.Builder
	inSection := false
	for line := range strings.Lines(document) {
		// A line continues a value if it is indented or blank, or begins with a list item, a comment or "]".
		continuesSection := strings.ContainsAny(line[:1], " -#]\r\n")
		if !continuesSection {
			inSection = strings.HasPrefix(line, key+":")
		}
		if inSection {
			section.WriteString(line)
		}
	}
	return section.String()
}
