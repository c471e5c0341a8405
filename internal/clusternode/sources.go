package clusternode

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/manifestevents"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/credentialprovider"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifesturl"
)

// The values of Config.StaticPodFiles.
const (
	AllFiles         = "all"
	FilesByExtension = "by-extension"
)

// otherNames returns the policy for the files of staticPodPath that do not end in .yaml, .yml or .json.
func (c *Config) otherNames() manifestdir.OtherNames {
	if c.StaticPodFiles == FilesByExtension {
		return manifestdir.IgnoreOtherNames
	}
	return manifestdir.ReadOtherNames
}

// staticPodRunner is the kubelet, as the static pod sources see it.
type staticPodRunner interface {
	SetManifests(docs []manifest.Document)
	CheckManifest(d manifest.Document) []manifest.Problem
	SetURLManifests(docs []manifest.Document)
	CheckURLManifest(d manifest.Document) []manifest.Problem
}

// wireSources creates the static pod sources. Without a directory, the file source is empty. eventClient is nil
// without an API server.
func (n *Node) wireSources(runner staticPodRunner, eventClient *kubeapi.Client) (err error) {
	if eventClient != nil {
		n.events = manifestevents.New(manifestevents.Config{
			Node:   n.cfg.Name,
			Events: eventClient.Events(metav1.NamespaceDefault),
			Log:    n.log.With("component", "manifests"),
		})
	}
	reportFiles, reportURL := n.reporter(staticpod.SourceFile), n.reporter(staticpod.SourceHTTP)

	k := n.cfg.Kubelet
	parser := manifest.New().Lenient()
	if k.StaticPodPath == "" {
		runner.SetManifests(nil)
	} else {
		n.manifests = manifestdir.New(manifestdir.Config{
			Dir:             k.StaticPodPath,
			Optional:        true,
			AllowFile:       true,
			OtherNames:      n.cfg.otherNames(),
			PreferOriginals: true,
			Period:          k.FileCheckFrequency.Duration,
			StateFile:       filepath.Join(n.cfg.Root, stateDir, "manifests.json"),
			Parser:          parser,
			Check:           runner.CheckManifest,
			Log:             n.log.With("component", "manifests"),
			Metrics:         n.metrics,
			Publish: func(_ context.Context, set manifestdir.Set) {
				reportFiles(set.Documents, set.Problems)
				if set.Known {
					runner.SetManifests(set.Documents)
				}
			},
		})
	}

	if k.StaticPodURL == "" {
		return nil
	}
	n.url, err = manifesturl.New(manifesturl.Config{
		Source:    urlSource(k),
		Node:      n.cfg.Name,
		StateFile: filepath.Join(n.cfg.Root, stateDir, "manifest-url.json"),
		Parser:    parser,
		Check:     runner.CheckURLManifest,
		Log:       n.log.With("component", "manifest URL"),
		Metrics:   n.metrics,
		Publish: func(_ context.Context, set manifesturl.Set) {
			reportURL(set.Documents, set.Problems)
			if set.Known {
				runner.SetURLManifests(set.Documents)
			}
		},
	})
	if err != nil {
		return fmt.Errorf("staticPodURL: %w", err)
	}
	return nil
}

// reporter returns a function that emits events for a source's problems, and for the fields that its active documents
// ignore. It also logs those fields, whereas the source logs its problems.
func (n *Node) reporter(source string) func(active []manifest.Document, problems []manifest.Problem) {
	var logged []manifest.Problem
	return func(active []manifest.Document, problems []manifest.Problem) {
		var ignored []manifest.Problem
		for _, d := range active {
			ignored = append(ignored, d.Ignored()...)
		}
		for _, p := range ignored {
			if !slices.ContainsFunc(logged, manifest.SameAs(p)) {
				n.log.Warn("ignoring a field of a static pod", "problem", p.String())
			}
		}
		logged = ignored
		if n.events != nil {
			n.events.Update(source, slices.Concat(problems, ignored))
		}
	}
}

func urlSource(k *kubeletconfig.KubeletConfiguration) manifesturl.Source {
	return manifesturl.Source{URL: k.StaticPodURL, Headers: k.StaticPodURLHeader, Period: k.HTTPCheckFrequency}
}

// providers loads the configuration of the image credential provider plugins. It returns nil if
// none is configured.
func providers(cfg Config) (*credentialprovider.ProviderConfig, error) {
	const file, dir = "--image-credential-provider-config", "--image-credential-provider-bin-dir"
	switch {
	case cfg.ProviderConfig == "" && cfg.ProviderBinDir == "":
		return nil, nil
	case cfg.ProviderConfig == "" || cfg.ProviderBinDir == "":
		return nil, fmt.Errorf("%s and %s go together: give both or neither", file, dir)
	}
	all, err := credentialprovider.LoadConfig(cfg.ProviderConfig, cfg.ProviderBinDir)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return all, nil
}
