package standalone

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifesturl"
	"github.com/holdfast-dev/holdfast/internal/localapi/applier"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/apikinds"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/kustomize"
)

// sources describes every pod source, in order of precedence.
func (n *node) sources() []control.Source {
	all := []control.Source{inspect.DirSource(n.cfg.ManifestDir, n.cfg.NodeName, n.manifests.State())}
	if n.manifestURL != nil {
		all = append(all, inspect.URLSource(n.cfg.NodeName, n.manifestURL.State()))
	}
	return append(all, inspect.APISource(n.api.Address(), n.kubelet.Pods(), n.kubelet.APISource()))
}

// publish passes the manifest directory's documents to the kubelet and the applier.
func (n *node) publish(_ context.Context, set manifestdir.Set) {
	n.setProblems("manifests", set.Problems)
	if set.Known {
		n.kubelet.SetManifests(set.Documents)
		n.objects.Update(set.Documents)
	}
	select {
	case n.read <- set.Known:
	default: // only the first read is awaited
	}
}

// prepareManifestURL creates the poller of the manifest URL, if one is configured.
func (n *node) prepareManifestURL(parser *manifest.Parser) (err error) {
	if !n.cfg.ManifestURL.IsSet() {
		return nil
	}
	n.manifestURL, err = manifesturl.New(manifesturl.Config{
		Source: n.cfg.ManifestURL, Node: n.cfg.NodeName, StateFile: n.in.ManifestURLState(),
		Parser: parser, Check: n.kubelet.CheckURLManifest, Log: n.log.With("component", componentManifestURL), Metrics: n.metrics, Publish: n.publishURL,
	})
	return err
}

// publishURL passes the manifest URL's documents to the kubelet.
func (n *node) publishURL(_ context.Context, set manifesturl.Set) {
	n.setProblems("manifest URL", set.Problems)
	if set.Known {
		n.kubelet.SetURLManifests(set.Documents)
	}
	select {
	case n.readURL <- set.Known:
	default: // only the first read is awaited
	}
}

// prepareManifests creates the manifest directory's reader, the applier of its objects, and the
// recorder of events for its problems.
func (n *node) prepareManifests() error {
	events, err := kubernetes.NewForConfig(n.api.AdminConfig())
	if err != nil {
		return err
	}
	unlimited := n.api.AdminConfig()
	unlimited.QPS = -1 // one report makes more requests than client-go's default burst
	if n.admin, err = kubernetes.NewForConfig(unlimited); err != nil {
		return err
	}
	n.problemEvents = applier.NewRecorder(applier.RecorderConfig{
		Node: n.cfg.NodeName, Events: events.CoreV1().Events(metav1.NamespaceDefault), Log: n.log.With("component", "problemevents"),
	})
	n.objects, err = applier.New(applier.Config{
		API: n.api.AdminConfig(), StateFile: n.in.AppliedState(), Log: n.log.With("component", "objects"),
		Report: func(problems []manifest.Problem) { n.setProblems("objects", problems) },
	})
	if err != nil {
		return err
	}
	parser := apikinds.NewParser()
	n.manifests = manifestdir.New(manifestdir.Config{
		Dir: n.cfg.ManifestDir, Recursive: true, StateFile: n.in.ManifestState(), Period: n.cfg.Kubelet.FileCheckFrequency.Duration,
		Parser: parser, Check: n.kubelet.CheckManifest, Gate: n.kubelet.ImageGate(), Kustomize: kustomize.Build,
		Log: n.log.With("component", componentManifests), Metrics: n.metrics, Publish: n.publish,
	})
	return n.prepareManifestURL(parser.CoreKinds())
}
