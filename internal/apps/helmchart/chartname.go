package helmchart

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"io"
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
		return nameInArchive(data) == name
	}
	suffix, hasPrefix := strings.CutPrefix(path.Base(s.Chart), name)
	return hasPrefix && archiveSuffix.MatchString(suffix)
}

// nameInArchive returns the name of a packaged chart, or "" if the archive is damaged.
func nameInArchive(data []byte) string {
	unpacked, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return ""
	}

	files := tar.NewReader(io.LimitReader(unpacked, maxUnpacked))
	for {
		header, err := files.Next()
		if err != nil {
			return ""
		}
		if isChart, _ := path.Match("*/Chart.yaml", header.Name); !isChart {
			continue
		}
		text, err := io.ReadAll(files)
		if err != nil {
			return ""
		}
		var metadata chartMetadata
		if err := yaml.Unmarshal(text, &metadata); err != nil {
			return ""
		}
		return metadata.Name
	}
}

// chartMetadata is the content of a Chart.yaml.
type chartMetadata struct {
	Name string `json:"name"`
}
