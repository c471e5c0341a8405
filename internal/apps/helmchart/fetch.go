package helmchart

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/chartfiles"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/remote"
)

// cacheGrace is how long the archive of a removed chart is retained, in case it returns.
const cacheGrace = 5 * time.Minute

// cacheName returns the file name of a chart's archive in the cache.
func cacheName(s chartSpec) string {
	digest, _ := digestOf(s.Repo, s.Chart, s.Version) // strings always encode
	return digest + ".tgz"
}

// fetch returns the path of a chart's archive. Each source is downloaded once, so that
// an edit of the values needs no network and never changes the chart's version.
func (o *operation) fetch(ctx context.Context) (string, error) {
	spec := o.chart.spec.pinned(o.goal.Digest)
	if spec.ChartContent != "" {
		data, err := spec.archive()
		if err != nil {
			return "", err
		}
		return o.write(data), nil
	}

	cached := filepath.Join(o.cfg.CacheDir, cacheName(spec))
	if _, err := os.Stat(cached); err == nil {
		return cached, nil
	}

	data, err := o.pullVersion(ctx, spec.Version)
	if err != nil {
		return "", err
	}

	err = os.MkdirAll(o.cfg.CacheDir, 0o700)
	if err == nil {
		err = atomicfile.Write(cached, data, 0o600)
	}
	if err != nil {
		o.cfg.Log.Warn("cannot cache a chart", "file", cached, "err", err)
	}
	return o.write(data), nil
}

// pullVersion downloads a version of the chart, or the newest in a range. Its error names a field.
func (o *operation) pullVersion(ctx context.Context, version string) (data []byte, _ error) {
	ctx, cancel := context.WithTimeout(ctx, remote.DownloadTimeout)
	defer cancel()
	err := o.repositories.Do(o.chart.spec.repository(), func() error {
		return o.withLocalNames(ctx, func() (err error) {
			data, err = o.pull(ctx, version)
			return err
		})
	})
	if _, namesField := errors.AsType[*fieldError](err); namesField || err == nil {
		return data, err
	}
	if errors.Is(err, chartfiles.ErrTooLarge) {
		return nil, &fieldError{field: "spec.chart", message: chartfiles.ErrTooLarge.Error(), hint: tooLargeHint}
	}
	return nil, &fieldError{field: "spec.chart", message: "cannot download the chart: " + err.Error(), hint: "check its name, version and credentials; retrying"}
}

func (o *operation) pull(ctx context.Context, version string) ([]byte, error) {
	spec := &o.chart.spec
	caFile, err := o.caFile(ctx)
	if err != nil {
		return nil, err
	}

	auth, err := o.credentials(ctx)
	if err != nil {
		return nil, err
	}
	o.masker.Add(auth.password)
	repo := &repository{
		Name: repositoryName, URL: spec.repository(), Username: auth.user, Password: auth.password,
		CAFile: caFile, Insecure: spec.InsecureSkipTLSVerify, PassCredentials: spec.AuthPassCredentials,
	}
	if auth.certificate != "" {
		repo.CertFile = o.write([]byte(auth.certificate))
		repo.KeyFile = o.write([]byte(auth.key))
	}
	flags := []string{"--ca-file=" + repo.CAFile, "--cert-file=" + repo.CertFile, "--key-file=" + repo.KeyFile, fmt.Sprint("--insecure-skip-tls-verify=", repo.Insecure)}

	reference := spec.reference()
	if reference == "" {
		name := strings.TrimPrefix(spec.Chart, stablePrefix)
		location, err := o.addRepository(ctx, repo, name)
		if err != nil {
			return nil, err
		}
		flags = append(flags, location...)
		reference = repositoryName + "/" + name
	}

	// A repository's index can point to a registry too.
	registry, err := o.registryConfig(ctx, auth)
	if err != nil {
		return nil, err
	}
	flags = append(flags, "--registry-config="+o.write(registry), "--version="+version, fmt.Sprint("--plain-http=", spec.PlainHTTP))
	return o.download(ctx, reference, flags)
}

func (w *workspace) download(ctx context.Context, reference string, flags []string) ([]byte, error) {
	dir := filepath.Join(w.dir, "download")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	if err := w.helmDownload(ctx, append([]string{"pull", reference, "--destination=" + dir}, flags...)...); err != nil {
		return nil, err
	}

	files, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	if len(files) != 1 {
		return nil, fmt.Errorf("helm pull wrote %d files", len(files))
	}

	data, err := os.ReadFile(filepath.Join(dir, files[0].Name()))
	if err != nil {
		return nil, err
	}
	_, err = readChartFile(data) // a captive portal's page must not be cached
	return data, err
}

// caFile returns the path of the CA certificates of the chart's source, or "" to use the host's.
func (o *operation) caFile(ctx context.Context) (string, error) {
	spec := &o.chart.spec
	certificates := spec.RepoCA
	if name := spec.RepoCAConfigMap.Name; name != "" {
		configMap, err := o.configMap(ctx, name)
		if err != nil {
			return "", referenceError("spec.repoCAConfigMap", "ConfigMap", o.chart.namespace(), name, err)
		}
		certificates += "\n" + strings.Join(slices.Collect(maps.Values(configMap.Data)), "\n")
	}
	if certificates == "" {
		return "", nil
	}
	// The file replaces all that Helm trusts. An invalid file stays as it is, so that it causes its own error.
	if o.tunnel != nil && x509.NewCertPool().AppendCertsFromPEM([]byte(certificates)) {
		certificates += "\n" + string(o.tunnel.certificate)
	}
	return o.write([]byte(certificates)), nil
}

// credentials are a password, a client certificate in PEM format, both or neither.
type credentials struct {
	user, password   string
	certificate, key string
}

// credentials returns the credentials in spec.authSecret, or else those in the URL of the repository.
func (o *operation) credentials(ctx context.Context) (credentials, error) {
	const field = "spec.authSecret"
	spec := &o.chart.spec
	if spec.isArchiveURL() {
		return credentials{}, nil
	}
	if spec.AuthSecret.Name == "" {
		return urlCredentials(spec.Repo), nil
	}

	secret, err := o.secret(ctx, spec.AuthSecret.Name)
	if err != nil {
		return credentials{}, referenceError(field, "Secret", o.chart.namespace(), spec.AuthSecret.Name, err)
	}

	value := func(key string) string { return strings.TrimRight(string(secret.Data[key]), "\r\n") }
	var c credentials
	if value(corev1.BasicAuthUsernameKey) != "" && value(corev1.BasicAuthPasswordKey) != "" {
		c.user = value(corev1.BasicAuthUsernameKey)
		c.password = value(corev1.BasicAuthPasswordKey)
	}

	if value(corev1.TLSCertKey) != "" && value(corev1.TLSPrivateKeyKey) != "" {
		c.certificate = value(corev1.TLSCertKey)
		c.key = value(corev1.TLSPrivateKeyKey)
	}

	if c == (credentials{}) {
		message := fmt.Sprintf(`Secret %s/%s has neither the keys "username" and "password", nor "tls.crt" and "tls.key"`, secret.Namespace, secret.Name)
		return credentials{}, &fieldError{field: field, message: message, hint: "add the keys"}
	}
	return c, nil
}

func urlCredentials(address string) credentials {
	u, err := url.Parse(address)
	if err != nil {
		return credentials{}
	}
	password, _ := u.User.Password()
	return credentials{user: u.User.Username(), password: password}
}

// credentialsKey returns the key under which Helm looks up the credentials of a registry.
func credentialsKey(host string) string {
	if host == "docker.io" || host == "registry-1.docker.io" {
		return "https://index.docker.io/v1/"
	}
	return host
}

// registryConfig returns Helm's file of registry credentials. It has no credential
// helpers, which are programs that a Secret must not be able to start.
func (o *operation) registryConfig(ctx context.Context, auth credentials) ([]byte, error) {
	const field = "spec.dockerRegistrySecret"
	var config struct {
		Auths map[string]any `json:"auths"`
	}
	config.Auths = map[string]any{}
	u, err := url.Parse(o.chart.spec.reference())
	isRegistry := err == nil && u.Scheme == "oci"
	if isRegistry && auth.user != "" {
		login := base64.StdEncoding.EncodeToString([]byte(auth.user + ":" + auth.password))
		config.Auths[credentialsKey(u.Host)] = map[string]string{"auth": login}
	}

	if name := o.chart.spec.DockerRegistrySecret.Name; name != "" {
		secret, err := o.secret(ctx, name)
		if err != nil {
			return nil, referenceError(field, "Secret", o.chart.namespace(), name, err)
		}
		data := bytes.TrimRight(secret.Data[corev1.DockerConfigJsonKey], "\r\n")
		if len(data) == 0 {
			return nil, missingKeyError(field, secret.Namespace, name, corev1.DockerConfigJsonKey)
		}
		if json.Unmarshal(data, &config) != nil {
			return nil, &fieldError{field: field, message: "Secret " + name + " is not a Docker configuration", hint: "create it with kubectl create secret docker-registry"}
		}
	}
	return json.Marshal(config)
}

// trimCache removes the archives that no chart has used for cacheGrace.
func (c *Controller) trimCache(desired *desiredState) {
	files, err := os.ReadDir(c.cfg.CacheDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.cfg.Log.Warn("cannot remove unused charts", "dir", c.cfg.CacheDir, "err", err)
	}

	unused := map[string]time.Time{}
	for _, file := range files {
		unused[file.Name()] = cmp.Or(c.unusedSince[file.Name()], time.Now())
	}

	for release, ch := range desired.charts {
		delete(unused, cacheName(ch.spec))
		delete(unused, cacheName(ch.spec.pinned(desired.goals[release.String()].Digest)))
	}
	c.unusedSince = unused

	for name, since := range unused {
		if time.Since(since) <= cacheGrace {
			continue
		}
		err := os.Remove(filepath.Join(c.cfg.CacheDir, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			c.cfg.Log.Warn("cannot remove unused charts", "dir", c.cfg.CacheDir, "err", err)
		}
	}
}
