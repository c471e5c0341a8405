package helmchart

import (
	"path"
	"regexp"
	"strings"

	"sigs.k8s.io/yaml"
)

// archiveSuffix matches what follows the name of a chart in a reference or URL: a tag, a digest, a version
// or the extension of an archive.
var archiveSuffix = regexp.MustCompile(`^($|[:@]|-v?\d+\.|\.tgz|\.tar\.gz)`)

// hasName reports whether the chart has the given name, as far as that is known without a download.
func (s *chartSpec) hasName(name string) bool {
	if s.ChartContent != "" {
		data, _ := s.archive() // the document has been checked
		text, _ := readChartFile(data)
		var metadata chartMetadata
		return yaml.Unmarshal(text, &metadata) == nil && metadata.Name == name
	}
	suffix, hasPrefix := strings.CutPrefix(path.Base(s.Chart), name)
	return hasPrefix && archiveSuffix.MatchString(suffix)
}

// chartMetadata is the content of a Chart.yaml.
type chartMetadata struct {
	Name    string `json:"name"`
	Version string `json:"version"`
}
