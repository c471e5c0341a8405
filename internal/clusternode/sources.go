package clusternode

import (
	"context"
	"fmt"
	"path/filepath"

	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/images/credentialprovider"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifesturl"
)

// wireSources creates the static pod sources. Without a directory, the file source is empty.
func (n *Node) wireSources() (err error) {
	k := n.cfg.Kubelet
	parser := manifest.New()
	if k.StaticPodPath == "" {
		n.kubelet.SetManifests(nil)
	} else {
		n.manifests = manifestdir.New(manifestdir.Config{
			Dir:       k.StaticPodPath,
			Optional:  true,
			AllowFile: true,
			Period:    k.FileCheckFrequency.Duration,
			StateFile: filepath.Join(n.cfg.Root, stateDir, "manifests.json"),
			Parser:    parser,
			Check:     n.kubelet.CheckManifest,
			Log:       n.log.With("component", "manifests"),
			Metrics:   n.metrics,
			Publish: func(_ context.Context, set manifestdir.Set) {
				if set.Known {
					n.kubelet.SetManifests(set.Documents)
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
		Check:     n.kubelet.CheckURLManifest,
		Log:       n.log.With("component", "manifest URL"),
		Metrics:   n.metrics,
		Publish: func(_ context.Context, set manifesturl.Set) {
			if set.Known {
				n.kubelet.SetURLManifests(set.Documents)
			}
		},
	})
	if err != nil {
		return fmt.Errorf("staticPodURL: %w", err)
	}
	return nil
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
		return nil, nil //nolint:nilnil // there are none
	case cfg.ProviderConfig == "" || cfg.ProviderBinDir == "":
		return nil, fmt.Errorf("%s and %s go together: give both or neither", file, dir)
	}
	all, err := credentialprovider.LoadConfig(cfg.ProviderConfig, cfg.ProviderBinDir)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return all, nil
}
