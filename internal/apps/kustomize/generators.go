package kustomize

import (
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
	"sigs.k8s.io/kustomize/api/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/textfile"
)

const pairRemedy = `write NAME=VALUE, with only letters, digits, "-", "_" and "." in the name`

// A generator is an item of secretGenerator or configMapGenerator. Its errors give the position of an
// entry, where kustomize's quote all the entries.
type generator struct {
	types.KvPairSources
	file, field string
	positions   manifest.Settings
}

// A source is a file that a generator lists.
type source struct {
	env      bool  // it has lines of NAME=VALUE
	notFound error // the error to report if it does not exist
}

func generatorsOf(k *types.Kustomization, file string, positions manifest.Settings) []generator {
	var all []generator
	for i, g := range k.ConfigMapGenerator {
		all = append(all, generator{g.KvPairSources, file, fmt.Sprintf("configMapGenerator[%d]", i), positions})
	}
	for i, g := range k.SecretGenerator {
		all = append(all, generator{g.KvPairSources, file, fmt.Sprintf("secretGenerator[%d]", i), positions})
	}
	return all
}

func (g generator) errorAt(entry, message string) error {
	field := g.field + "." + entry
	return fmt.Errorf("%s:%d: %s: %s", g.file, g.positions.Line(field), field, message)
}

func (g generator) checkLiterals() error {
	for i, literal := range g.LiteralSources {
		if name, _, ok := strings.Cut(literal, "="); !ok || !isKey(name) {
			return g.errorAt(fmt.Sprintf("literals[%d]", i), "invalid literal; "+pairRemedy)
		}
	}
	return nil
}

// sources returns the generator's files by absolute path. dir is the directory of its kustomization.
func (g generator) sources(dir string) map[string]source {
	all := map[string]source{}
	add := func(entry, path string, env bool) {
		// The error omits the path, which may be a literal in the wrong list.
		all[resolve(dir, path)] = source{env, g.errorAt(entry, "no such file; create it, or correct its path, which is relative to the kustomization")}
	}
	for i, entry := range g.FileSources {
		add(fmt.Sprintf("files[%d]", i), fileOf(entry), false)
	}
	for i, path := range g.EnvSources {
		add(fmt.Sprintf("envs[%d]", i), path, true)
	}
	if g.EnvSource != "" {
		add("env", g.EnvSource, true)
	}
	return all
}

// decodeEnvFile checks the names in a generator's env file, and returns it as UTF-8 with LF line ends. Quotes and comments
// after a value remain part of the value, as with kubectl.
func decodeEnvFile(data []byte) ([]byte, error) {
	data, err := textfile.Decode(data)
	if err != nil {
		return nil, err
	}
	for i, line := range strings.Split(string(data), "\n") {
		name, _, _ := strings.Cut(strings.TrimSpace(line), "=")
		if name != "" && name[0] != '#' && !isKey(name) {
			return nil, fmt.Errorf("line %d: invalid variable; %s", i+1, pairRemedy)
		}
	}
	return data, nil
}

func isKey(name string) bool { return len(validation.IsConfigMapKey(name)) == 0 }
