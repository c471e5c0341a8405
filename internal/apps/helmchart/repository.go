package helmchart

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart/chartindex"
	"github.com/holdfast-dev/holdfast/internal/lib/remote"
)

// repositoryName is the name under which Helm knows a chart's repository.
const repositoryName = "source"

// A repository is an entry of Helm's repositories.yaml.
type repository struct {
	Name            string `json:"name"`
	URL             string `json:"url"`
	Username        string `json:"username"`
	Password        string `json:"password"`
	CertFile        string `json:"certFile"`
	KeyFile         string `json:"keyFile"`
	CAFile          string `json:"caFile"`
	Insecure        bool   `json:"insecure_skip_tls_verify"`
	PassCredentials bool   `json:"pass_credentials_all"`
}

// addRepository does the work of "helm repo add", but stores the versions of one chart only. Helm needs about
// 25 times the size of an index in memory. The result is the flags with which Helm finds the repository.
func (w *workspace) addRepository(ctx context.Context, repo *repository, chart string) ([]string, error) {
	config, err := json.Marshal(map[string]any{"repositories": []*repository{repo}})
	if err != nil {
		return nil, err
	}
	flags := []string{"--repository-config=" + w.write(config), "--repository-cache=" + w.dir}

	index, err := w.readIndex(ctx, repo, chart)
	if errors.Is(err, chartindex.ErrLayout) {
		// Helm reads any YAML, at its usual cost.
		if err := w.helmDownload(ctx, append([]string{"repo", "update"}, flags...)...); err != nil {
			return nil, fmt.Errorf("%s/index.yaml is not a chart index, or Helm cannot load it: %w", repo.URL, err)
		}
		return flags, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the index of %s: %w", repo.URL, err)
	}
	return flags, os.WriteFile(filepath.Join(w.dir, repo.Name+"-index.yaml"), index, 0o600)
}

func (w *workspace) readIndex(ctx context.Context, repo *repository, chart string) ([]byte, error) {
	if w.err != nil {
		return nil, w.err
	}
	tlsConfig, err := repo.tlsConfig()
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: tlsConfig, DisableKeepAlives: true}
	if w.tunnel != nil {
		transport.Proxy = nil
		transport.DialContext = w.tunnel.dial
	}

	address, err := url.JoinPath(repo.URL, "index.yaml")
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("User-Agent", "Helm/4 (Holdfast)")
	if repo.Username != "" && repo.Password != "" {
		req.SetBasicAuth(repo.Username, repo.Password)
	}

	var index []byte
	err = remote.Download(&http.Client{Transport: transport}, req, func(body io.Reader) (err error) {
		index, err = chartindex.Extract(body, chart)
		return err
	})
	return index, err
}

// tlsConfig follows Helm, for which a CA replaces those of the host.
func (r *repository) tlsConfig() (*tls.Config, error) {
	config := &tls.Config{InsecureSkipVerify: r.Insecure}
	if r.CertFile != "" {
		certificate, err := tls.LoadX509KeyPair(r.CertFile, r.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("spec.authSecret: %w", err)
		}
		config.Certificates = []tls.Certificate{certificate}
	}

	if r.CAFile != "" {
		certificates, err := os.ReadFile(r.CAFile)
		if err != nil {
			return nil, err
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(certificates) {
			return nil, errors.New("spec.repoCA and spec.repoCAConfigMap have no certificate in PEM format")
		}
	}
	return config, nil
}
