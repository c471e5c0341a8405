package imageregistry

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"

	imagev1 "github.com/google/go-containerregistry/pkg/v1"
)

// Push points a tag at the image in an OCI archive, and returns the digest of its manifest.
func (r *Registry) Push(t testing.TB, repo, tag string, archive []byte) (digest string) {
	t.Helper()
	for _, req := range Uploads(t, repo, tag, archive) {
		resp := httptest.NewRecorder()
		r.ServeHTTP(resp, req)
		if resp.Code != http.StatusCreated {
			t.Fatalf("%s %s: %d %s", req.Method, req.URL, resp.Code, resp.Body)
		}
		digest = resp.Header().Get("Docker-Content-Digest")
	}
	return digest
}

// Uploads returns the requests that push the image in an OCI archive to any registry. The manifest is the last.
func Uploads(t testing.TB, repo, tag string, archive []byte) (reqs []*http.Request) {
	t.Helper()
	blobs := map[string][]byte{}
	for tr := tar.NewReader(bytes.NewReader(archive)); ; {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if blobs[h.Name], err = io.ReadAll(tr); err != nil {
			t.Fatal(err)
		}
	}
	for name, data := range blobs {
		if strings.HasPrefix(name, "blobs/") {
			reqs = append(reqs, httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/v2/"+repo+"/blobs/uploads/?digest=sha256:"+path.Base(name), bytes.NewReader(data)))
		}
	}
	var index imagev1.IndexManifest
	if err := json.Unmarshal(blobs["index.json"], &index); err != nil {
		t.Fatal(err)
	}
	m := index.Manifests[0]
	req := httptest.NewRequestWithContext(t.Context(), http.MethodPut, "/v2/"+repo+"/manifests/"+tag, bytes.NewReader(blobs["blobs/sha256/"+m.Digest.Hex]))
	req.Header.Set("Content-Type", string(m.MediaType))
	return append(reqs, req)
}
