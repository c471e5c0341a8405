package kubeletconfig

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"

	utiljson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/kubelet/config/v1beta1"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

// read adds a file as a layer and returns its content, without the fields that cannot be read.
func (l *Loaded) read(file string) (map[string]any, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("kubelet configuration: %w", err)
	}
	// The file name is omitted, so that the content selects JSON or YAML, as upstream.
	settings, problems := manifest.ReadSettings[fileContent]("", data)
	var errs []error
	for _, p := range problems {
		p.File = file
		if tolerated(p) && !l.strict {
			l.warnings = append(l.warnings, p.String())
		} else {
			errs = append(errs, errors.New(p.String()))
		}
	}

	content, err := decode(settings.Written, data, problems)
	switch {
	case err != nil && len(errs) > 0: // the collected problems explain the failure better
		return nil, errors.Join(errs...)
	case err != nil:
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	l.layers = append(l.layers, layer{file, settings})
	version, _ := content["apiVersion"].(string)
	kind, _ := content["kind"].(string)
	if want := v1beta1.SchemeGroupVersion.String(); version != want || kind != Kind {
		errs = append(errs, fmt.Errorf("%s:%d: apiVersion is %q and kind is %q: set apiVersion: %s and kind: %s",
			file, settings.Line("kind"), version, kind, want, Kind))
		return nil, errors.Join(errs...)
	}
	return content, errors.Join(errs...)
}

// tolerated reports whether the upstream kubelet starts despite a problem.
func tolerated(p manifest.Problem) bool {
	return p.Reason == manifest.ReasonUnknownField || p.Reason == manifest.ReasonDuplicateKey || p.Reason == manifest.ReasonDuplicate
}

// decode returns the fields of a file. data is the file's content, and written is its JSON form.
//
// written exists only if there are no problems. Otherwise decode reads data as upstream does: only the
// first document counts, and the last of duplicate keys wins. Top-level fields that contain a value of the
// wrong type are left out.
func decode(written, data []byte, problems []manifest.Problem) (content map[string]any, err error) {
	if len(problems) > 0 {
		data, err = textfile.DecodeConfig(data)
		if err != nil {
			return nil, err
		}
		written, err = yaml.YAMLToJSON(data)
		if err != nil {
			return nil, err
		}
	}
	if err := utiljson.Unmarshal(written, &content); err != nil {
		return nil, err
	}

	for _, p := range problems {
		switch {
		case p.Reason == manifest.ReasonWrongType:
			top, _, _ := strings.Cut(strings.ReplaceAll(p.Field, "[", "."), ".")
			delete(content, top)
		case !tolerated(p):
			return nil, errors.New(manifest.Problem{Field: p.Field, Message: p.Message, Hint: p.Hint}.String())
		}
	}
	return content, convert(content, new(fileContent))
}

var assignment = regexp.MustCompile(`(?m)^\W*(export +)?[A-Z][A-Z0-9_]* *=`)

// IsEnvironmentFile reports whether a file is an environment file rather than a configuration.
func IsEnvironmentFile(file string, data []byte) bool {
	if strings.HasSuffix(file, ".env") {
		return true
	}
	return assignment.Match(data) && !strings.Contains(string(data), Kind)
}
