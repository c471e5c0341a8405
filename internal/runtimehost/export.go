package runtimehost

import (
	"fmt"
	"io"
	"os"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// ExportImage writes the pause or demo image as an OCI archive, for import into an external
// runtime. runtimeDir is as in Config.
func ExportImage(w io.Writer, runtimeDir, name string) error {
	ref := map[string]string{"pause": PauseImage, "demo": DemoImage}[name]
	if ref == "" {
		return fmt.Errorf("unknown image %q: choose pause or demo", name)
	}
	images, err := bundledImages(os.DirFS(runtimeDir))
	if err != nil {
		return fmt.Errorf("runtime directory %s: %w", runtimeDir, err)
	}
	for _, img := range images {
		if img.Refs[0] == ref {
			_, err = ociimage.Build(w, img)
		}
	}
	return err
}
