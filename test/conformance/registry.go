package conformance

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync"

	"github.com/google/go-containerregistry/pkg/registry"
	imagev1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/holdfast-dev/holdfast/internal/runtimehost/ociimage"
)

// content is the unpacked archive of one image.
type content struct {
	blobs    map[string][]byte // by hex digest, including the manifest
	manifest imagev1.Descriptor
}

func contentOf(image ociimage.Image) (content, error) {
	var archive bytes.Buffer
	if _, err := ociimage.Build(&archive, image); err != nil {
		return content{}, err
	}
	c := content{blobs: map[string][]byte{}}
	var index imagev1.IndexManifest
	for in := tar.NewReader(&archive); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return content{}, err
		}
		data, err := io.ReadAll(in)
		if err != nil {
			return content{}, err
		}
		if hex, ok := strings.CutPrefix(h.Name, "blobs/sha256/"); ok {
			c.blobs[hex] = data
		}
		if h.Name == "index.json" {
			if err := json.Unmarshal(data, &index); err != nil {
				return content{}, err
			}
		}
	}
	if len(index.Manifests) == 0 {
		return content{}, fmt.Errorf("image %s has no manifest", image.Refs[0])
	}
	c.manifest = index.Manifests[0]
	return c, nil
}

// Mirror starts a registry that serves the images. The caller must close it.
func Mirror(ctx context.Context, images []ociimage.Image) *httptest.Server {
	return httptest.NewServer(newRegistry(ctx, images))
}

// newRegistry returns a registry that builds the images of a repository at the first request for
// it, because most are never pulled.
func newRegistry(ctx context.Context, images []ociimage.Image) http.Handler {
	store := registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)))
	loaders := map[string][]func() error{} // by repository
	for _, image := range images {
		for _, ref := range image.Refs {
			name, _ := splitRef(ref)
			loaders[name] = append(loaders[name], sync.OnceValue(func() error { return push(ctx, store, ref, image) }))
		}
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := strings.TrimPrefix(path.Dir(path.Dir(r.URL.Path)), "/v2/") // from /v2/NAME/KIND/REFERENCE
		for _, load := range loaders[name] {
			if err := load(); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
		}
		store.ServeHTTP(w, r)
	})
}

// splitRef returns the repository, without its registry, and the tag.
func splitRef(ref string) (name, tag string) {
	_, name, _ = strings.Cut(ref, "/")
	name, tag, _ = strings.Cut(name, ":")
	return name, tag
}

func push(ctx context.Context, handler http.Handler, ref string, image ociimage.Image) error {
	c, err := contentOf(image)
	if err != nil {
		return err
	}
	name, tag := splitRef(ref)
	send := func(method, suffix, mediaType string, body []byte) error {
		request := httptest.NewRequestWithContext(ctx, method, "/v2/"+name+suffix, bytes.NewReader(body))
		request.Header.Set("Content-Type", mediaType)
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, request)
		if response.Code != http.StatusCreated {
			return fmt.Errorf("%s %s: %d %s", method, suffix, response.Code, response.Body)
		}
		return nil
	}
	for hex, data := range c.blobs {
		if err := send(http.MethodPost, "/blobs/uploads/?digest=sha256:"+hex, "application/octet-stream", data); err != nil {
			return err
		}
	}
	return send(http.MethodPut, "/manifests/"+tag, string(c.manifest.MediaType), c.blobs[c.manifest.Digest.Hex])
}

// registryFiles returns the files from which agnhost's fake registry serves an image,
// in the layout of upstream's agnhost image.
func registryFiles(name, tag string, image ociimage.Image) (map[string]ociimage.File, error) {
	c, err := contentOf(image)
	if err != nil {
		return nil, err
	}
	dir := "/var/registry/" + name
	files := map[string]ociimage.File{
		dir + "/manifests/" + tag: text(0o644, c.manifest.Digest.String()+"\n"),
	}
	for hex, data := range c.blobs {
		kind := "blobs"
		if hex == c.manifest.Digest.Hex {
			kind = "manifests"
		}
		files[dir+"/"+kind+"/sha256/"+hex[:2]+"/"+hex+"/data"] = ociimage.File{Mode: 0o644, Content: data}
	}
	return files, nil
}
