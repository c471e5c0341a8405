// Command sbom writes the software bill of materials of an installed tree, in CycloneDX, and the
// licences of the third-party code in it. Both come from the binaries' own build information, so
// they list exactly what is linked. hack/package runs it.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
)

func main() {
	root := flag.String("root", "", "the installed tree")
	version := flag.String("version", "", "Holdfast's version")
	sbom := flag.String("sbom", "", "file to write the bill of materials to")
	notices := flag.String("notices", "", "file to write the licences to")
	flag.Parse()
	if err := run(context.Background(), *root, *version, *sbom, *notices); err != nil {
		fmt.Fprintln(os.Stderr, "sbom:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, root, version, sbomFile, noticesFile string) error {
	binaries, err := scan(os.DirFS(root))
	if err != nil {
		return fmt.Errorf("scan %s: %w", root, err)
	}
	doc := describe(version, binaries)
	data, err := json.MarshalIndent(doc, "", "  ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(sbomFile, append(data, '\n'), 0o644); err != nil {
		return err
	}
	text, err := notices(ctx, doc)
	if err != nil {
		return err
	}
	return os.WriteFile(noticesFile, text, 0o644)
}
