package kustomize

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	"sigs.k8s.io/kustomize/api/konfig"
	"sigs.k8s.io/kustomize/api/types"
)

// Kustomize has no option to stay offline, and its downloads bypass the file
// system interface. So every field that it loads from is checked beforehand.

// remote matches what kustomize would download or clone: a URL, user@host:path,
// or a path on github.com.
var remote = regexp.MustCompile(`(?i)^(git::|https?:|[a-z][a-z0-9+.-]*://|[a-z][a-z0-9-]*@[^/:]*[/:]|github\.com[/:])`)

func checkPaths(paths ...string) error {
	if slices.ContainsFunc(paths, remote.MatchString) {
		// The address is omitted because it may contain a token.
		return errors.New("remote resources are not fetched; copy them into the directory with `kustomize localize`, or commit the output of `kubectl kustomize`")
	}
	return nil
}

// fileOf returns the path in a generator's "[key=]path".
func fileOf(source string) string { return source[strings.Index(source, "=")+1:] }

func checkKustomization(k *types.Kustomization, generators []generator) error {
	if len(k.HelmCharts) > 0 || len(k.HelmChartInflationGenerator) > 0 { // kustomize still honours deprecated fields
		return errors.New("helmCharts is not supported; put the chart and its values into a HelmChart of helm.cattle.io/v1, and list that file in resources")
	}
	// Each entry is either the path of a plugin's configuration or the configuration itself, so it is checked as both.
	for _, inline := range slices.Concat(k.Generators, k.Transformers, k.Validators) {
		if err := checkPlugins([]byte(inline)); err != nil {
			return err
		}
	}

	paths := manifestsOf(k)
	for _, s := range generators {
		paths = append(paths, s.EnvSource)
		paths = append(paths, s.EnvSources...)
		for _, source := range s.FileSources {
			paths = append(paths, source, fileOf(source))
		}
	}
	return checkPaths(paths...)
}

// manifestsOf returns the paths that a kustomization lists outside its generators. Some may be inline YAML instead.
func manifestsOf(k *types.Kustomization) []string {
	paths := slices.Concat(k.Generators, k.Transformers, k.Validators, k.Resources, k.Components, k.Crds, k.Configurations)
	paths = slices.Concat(paths, k.Bases, []string{k.OpenAPI["path"]}) //nolint:staticcheck // as above
	for _, p := range slices.Concat(k.Patches, k.PatchesJson6902) {    //nolint:staticcheck // as above
		paths = append(paths, p.Path)
	}
	for _, p := range k.PatchesStrategicMerge { //nolint:staticcheck // as above
		paths = append(paths, string(p))
	}
	for _, r := range k.Replacements {
		paths = append(paths, r.Path)
	}
	return paths
}

// pathKeys are the fields from which the built-in plugins load files.
var pathKeys = []string{"path", "paths", "files", "env", "envs", "targetfilepath"}

// checkPlugins checks the configurations of built-in plugins in a file. Other
// content, which need not be YAML, is ignored.
func checkPlugins(data []byte) error {
	if !bytes.Contains(data, []byte(konfig.BuiltinPluginApiVersion)) {
		return nil
	}
	dec := yaml.NewDecoder(bytes.NewReader(data))
	for {
		var doc any
		if err := dec.Decode(&doc); err != nil {
			return nil // the end, or something that kustomize cannot use as a plugin either
		}
		if err := checkPluginValue(doc, "", false); err != nil {
			return err
		}
	}
}

// checkPluginValue checks a YAML value, which is stored under key. inPlugin is set if the value is part of
// the configuration of a built-in plugin.
func checkPluginValue(value any, key string, inPlugin bool) error {
	switch v := value.(type) {
	case map[string]any:
		isPlugin := v["apiVersion"] == konfig.BuiltinPluginApiVersion
		for key, child := range v {
			if err := checkPluginValue(child, key, inPlugin || isPlugin); err != nil {
				return err
			}
		}
	case []any:
		for _, item := range v {
			if err := checkPluginValue(item, key, inPlugin); err != nil {
				return err
			}
		}
	case string:
		if inPlugin && slices.Contains(pathKeys, strings.ToLower(key)) {
			if err := checkPaths(v, fileOf(v)); err != nil {
				return fmt.Errorf("%s: %w", key, err)
			}
		}
	}
	return nil
}
