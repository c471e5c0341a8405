package chartfiles

import (
	"fmt"
	"strings"

	"github.com/Masterminds/semver/v3"
	"sigs.k8s.io/yaml"
)

const (
	// ChartFile marks a directory as a chart.
	ChartFile = "Chart.yaml"
	// requirementsFile lists the dependencies of a chart with "apiVersion: v1".
	requirementsFile = "requirements.yaml"
)

// Metadata has the fields of a Chart.yaml that may affect the chart's objects.
type Metadata struct {
	Name         string            `json:"name"`
	Version      string            `json:"version"`
	AppVersion   string            `json:"appVersion"`
	KubeVersion  string            `json:"kubeVersion"`
	Type         string            `json:"type"`
	Annotations  map[string]string `json:"annotations,omitempty"`
	Dependencies []Dependency      `json:"dependencies,omitempty"`
}

// A Dependency is a chart that another chart includes.
type Dependency struct {
	Name string `json:"name"`
	// Version is a range.
	Version      string   `json:"version"`
	Repository   string   `json:"repository"`
	Alias        string   `json:"alias"`
	Condition    string   `json:"condition"`
	Tags         []string `json:"tags,omitempty"`
	ImportValues []any    `json:"import-values,omitempty"`
}

// Path returns the dependency's directory, if its repository begins with file://.
func (d Dependency) Path() (path string, isLocal bool) {
	return strings.CutPrefix(d.Repository, "file://")
}

func (d Dependency) accepts(chart Metadata) bool {
	return d.Name == chart.Name && (d.Version == "" || InRange(chart.Version, d.Version))
}

// InRange reports whether Helm finds a version in a range such as "1.x". It does not if either is invalid.
func InRange(version, versions string) bool {
	v, err := semver.NewVersion(version)
	if err != nil {
		return false
	}
	constraint, err := semver.NewConstraint(versions)
	return err == nil && constraint.Check(v)
}

// IsMetadata reports whether [ParseMetadata] reads the file of this name.
func IsMetadata(name string) bool { return name == ChartFile || name == requirementsFile }

// ParseMetadata returns the metadata among the files of a chart.
func ParseMetadata(files []File) (Metadata, error) {
	var m Metadata
	for _, name := range []string{ChartFile, requirementsFile} {
		for _, f := range files {
			if f.Name != name {
				continue
			}
			if err := yaml.Unmarshal(f.Data, &m); err != nil {
				return Metadata{}, fmt.Errorf("invalid %s: %w", name, err)
			}
		}
	}
	return m, nil
}
