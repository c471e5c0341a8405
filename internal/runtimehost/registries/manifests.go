package registries

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"oras.land/oras-go/v2/registry/remote/auth"
)

const (
	manifestTypes = types.OCIImageIndex + ", " + types.OCIManifestSchema1 + ", " + types.DockerManifestList + ", " + types.DockerManifestSchema2
	// maxManifest limits a manifest, in bytes.
	maxManifest = 4 << 20
)

// manifests reads the manifests of one repository from one endpoint.
type manifests struct {
	client     *auth.Client
	host       string // of the endpoint
	url, query string // the text before and after a tag or digest
}

// A manifest describes an image, or is an index of other manifests.
type manifest struct {
	Config    *v1.Descriptor  `json:"config"`
	Manifests []v1.Descriptor `json:"manifests"`

	digest string
}

// head returns the digest of a tag, or "" if the server does not report it.
func (m manifests) head(ctx context.Context, tag string) (string, error) {
	header, _, err := m.request(ctx, http.MethodHead, tag)
	if err != nil {
		return "", err
	}
	if digest, err := v1.NewHash(header.Get("Docker-Content-Digest")); err == nil {
		return digest.String(), nil
	}
	return "", nil
}

// target downloads the manifests of a tag or digest for the host's architecture.
func (m manifests) target(ctx context.Context, ref string) (Target, error) {
	top, err := m.get(ctx, ref)
	if err != nil {
		return Target{}, err
	}
	target := Target{Digest: top.digest}
	if top.Config != nil {
		target.IDs = []string{top.Config.Digest.String()}
	}
	for _, entry := range top.Manifests {
		if entry.Platform == nil || entry.Platform.OS != "linux" || entry.Platform.Architecture != runtime.GOARCH {
			continue
		}
		image, err := m.get(ctx, entry.Digest.String())
		if err != nil {
			return Target{}, err
		}
		if image.Config != nil {
			target.IDs = append(target.IDs, image.Config.Digest.String())
		}
	}
	return target, nil
}

func (m manifests) get(ctx context.Context, ref string) (manifest, error) {
	_, body, err := m.request(ctx, http.MethodGet, ref)
	if err != nil {
		return manifest{}, err
	}
	got := manifest{digest: fmt.Sprintf("sha256:%x", sha256.Sum256(body))}
	if err := json.Unmarshal(body, &got); err != nil {
		return manifest{}, fmt.Errorf("decode manifest %s: %w", ref, err)
	}
	if got.Config == nil && len(got.Manifests) == 0 {
		return manifest{}, fmt.Errorf("manifest %s describes no image", ref)
	}
	return got, nil
}

func (m manifests) request(ctx context.Context, method, ref string) (http.Header, []byte, error) {
	resp, err := m.send(ctx, method, m.url+ref+m.query)
	if err == nil && resp.StatusCode == http.StatusUnauthorized && resp.Request.URL.Host != m.host {
		// The client ignores the challenge of a server to which it was redirected. A direct request gets an
		// anonymous token there, because the credentials are only for the endpoint's own host.
		resp.Body.Close()
		resp, err = m.send(ctx, method, resp.Request.URL.String())
	}
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, nil, errors.New(resp.Status)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxManifest))
	return resp.Header, body, err
}

func (m manifests) send(ctx context.Context, method, url string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", string(manifestTypes))
	return m.client.Do(req)
}
