package main

import (
	"bytes"
	"crypto/sha256"
	"debug/buildinfo"
	"debug/elf"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
)

// A document is a CycloneDX 1.5 bill of materials. It has no timestamp or serial number, so that
// builds are reproducible.
type document struct {
	Format      string `json:"bomFormat"`
	SpecVersion string `json:"specVersion"`
	Version     int    `json:"version"`
	Metadata    struct {
		Component component `json:"component"`
	} `json:"metadata"`
	Components   []component  `json:"components"`
	Dependencies []dependency `json:"dependencies"`
}

type component struct {
	Type    string `json:"type"`
	Ref     string `json:"bom-ref"`
	Name    string `json:"name"`
	Version string `json:"version,omitempty"`
	PURL    string `json:"purl,omitempty"`
	Hashes  []hash `json:"hashes,omitempty"`
}

type hash struct {
	Algorithm string `json:"alg"`
	Content   string `json:"content"`
}

type dependency struct {
	Ref       string   `json:"ref"`
	DependsOn []string `json:"dependsOn"`
}

// A binary is an executable of the tree, with the libraries that are linked into it.
type binary struct {
	path      string
	sha256    string
	libraries []component
}

// Types of package URLs.
const (
	goModule = "golang"
	cLibrary = "generic"
)

func library(kind, name, version string) component {
	purl := "pkg:" + kind + "/" + name + "@" + strings.ReplaceAll(version, "+", "%2B")
	return component{Type: "library", Ref: purl, Name: name, Version: version, PURL: purl}
}

// scan returns the binaries in a tree, sorted by path.
func scan(tree fs.FS) ([]binary, error) {
	var binaries []binary
	err := fs.WalkDir(tree, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := fs.ReadFile(tree, path)
		if err != nil || !bytes.HasPrefix(content, []byte(elf.ELFMAG)) {
			return err
		}
		libraries, err := cLibraries(tree, path+".libraries")
		if err != nil {
			return err
		}
		info, err := buildinfo.Read(bytes.NewReader(content))
		switch {
		case err == nil:
			libraries = append(goModules(info), libraries...)
		case libraries == nil: // a C program has at least its C library
			return fmt.Errorf("%s: %w", path, err)
		}
		binaries = append(binaries, binary{path, fmt.Sprintf("%x", sha256.Sum256(content)), libraries})
		return nil
	})
	return binaries, err
}

// goModules returns the third-party modules of a binary, and Go's standard library.
func goModules(info *buildinfo.BuildInfo) []component {
	toolchain, _, _ := strings.Cut(info.GoVersion, " ") // experiments may follow
	modules := []component{library(goModule, "stdlib", strings.TrimPrefix(toolchain, "go"))}
	for _, m := range append(info.Deps, &info.Main) {
		if m.Replace != nil {
			m = m.Replace
		}
		if m.Sum != "" { // Holdfast's own module has no checksum.
			modules = append(modules, library(goModule, m.Path, m.Version))
		}
	}
	return modules
}

// cLibraries reads the list that runtime/build.sh writes beside a binary with C code: a name and a
// version on each line.
func cLibraries(tree fs.FS, path string) ([]component, error) {
	list, err := fs.ReadFile(tree, path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var libraries []component
	for line := range strings.Lines(string(list)) {
		name, version, _ := strings.Cut(strings.TrimSpace(line), " ")
		libraries = append(libraries, library(cLibrary, name, version))
	}
	return libraries, err
}

func describe(version string, binaries []binary) document {
	doc := document{Format: "CycloneDX", SpecVersion: "1.5", Version: 1}
	doc.Metadata.Component = component{Type: "application", Ref: "holdfast", Name: "holdfast", Version: version}
	top := dependency{Ref: doc.Metadata.Component.Ref}
	libraries := map[string]component{}
	for _, b := range binaries {
		doc.Components = append(doc.Components, component{
			Type:   "application",
			Ref:    b.path,
			Name:   b.path,
			Hashes: []hash{{"SHA-256", b.sha256}},
		})
		top.DependsOn = append(top.DependsOn, b.path)
		linked := dependency{Ref: b.path}
		for _, l := range b.libraries {
			libraries[l.Ref] = l
			linked.DependsOn = append(linked.DependsOn, l.Ref)
		}
		doc.Dependencies = append(doc.Dependencies, linked)
	}
	doc.Dependencies = append(doc.Dependencies, top)
	for _, ref := range slices.Sorted(maps.Keys(libraries)) {
		doc.Components = append(doc.Components, libraries[ref])
	}
	return doc
}
