package standalone

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync/atomic"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/holdfast-dev/holdfast/internal/apps"
	"github.com/holdfast-dev/holdfast/internal/apps/apikinds"
	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/gitrepo"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/kustomize"
	"github.com/holdfast-dev/holdfast/internal/apps/pinning"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/apps/secretfiles"
	"github.com/holdfast-dev/holdfast/internal/apps/sops"
	"github.com/holdfast-dev/holdfast/internal/apps/staticgate"
	"github.com/holdfast-dev/holdfast/internal/apps/writers"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/manifestevents"
	"github.com/holdfast-dev/holdfast/internal/kubelet"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifesturl"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/rungroup"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/network"
	"github.com/holdfast-dev/holdfast/internal/network/portregistry"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect"
	"github.com/holdfast-dev/holdfast/internal/standalone/inspect/pitfalls"
)

// sources reads the manifest directory, repository and URL, and passes their pods to the kubelet
// and their other objects to the API.
type sources struct {
	env      *environment
	kubelet  *kubelet.Kubelet
	pins     *pinning.Pinner
	services *network.Services // nil with an external runtime
	ports    *portregistry.Registry

	dir        *manifestdir.Dir
	repository *gitrepo.Repository // nil unless one is or was configured
	url        *manifesturl.URL    // nil unless configured
	apps       *apps.Controller
	data       *datacheck.Checker
	staticGate *staticgate.Gate
	objects    *applier.Applier
	events     *manifestevents.Recorder
	writers    *writers.Arbiter
	charts     *helmchart.Controller

	failedLogs  failedLogs
	secretFiles secretfiles.Checker
	// secrets decrypts what SOPS has encrypted.
	secrets *sops.Decrypter
	// revision is the digest of the directory's documents, as a string. It is set only if the heartbeat
	// includes the node's state.
	revision atomic.Value

	// dirRead and urlRead receive a value after the first read of their source. The value says whether
	// the source's content is known.
	dirRead, urlRead chan bool
}

func newSources(env *environment, api *apiServer, runtime *privateRuntime, services *network.Services, k *kubelet.Kubelet, pins *pinning.Pinner, ports *portregistry.Registry) (*sources, error) {
	rateLimitedClient, err := kubernetes.NewForConfig(api.AdminConfig())
	if err != nil {
		return nil, err
	}
	s := &sources{env: env, kubelet: k, pins: pins, services: services, ports: ports, dirRead: make(chan bool, 1), urlRead: make(chan bool, 1)}
	s.events = manifestevents.New(manifestevents.Config{
		Node:   env.cfg.NodeName,
		Events: rateLimitedClient.CoreV1().Events(metav1.NamespaceDefault),
		Log:    env.logger("problemevents"),
	})
	parser := apikinds.NewParser()
	secrets := sops.New(env.cfg.Security.SOPSAgeKeyFile, parser, env.cfg.Security.RequiresSOPSMAC())
	s.secrets = secrets
	s.objects, err = applier.New(applier.Config{
		API:           api.AdminConfig(),
		Cache:         api.Cached,
		StateFile:     env.in.AppliedState(),
		TombstoneFile: env.in.Path("state", "pruned.json"),
		Decrypt:       secrets.Decrypt,
		Warn:          func(warnings []health.Problem) { env.status.SetProblems("object warnings", warnings) },
		Report:        func(problems []manifest.Problem) { s.setProblems("objects", problems) },
		Log:           env.logger("objects"),
	})
	if err != nil {
		return nil, err
	}
	cluster := s.newCluster(api)
	if runtime != nil {
		cluster.Downloads = runtime.downloads
	}
	check := inspect.DocumentCheck(func(d manifest.Document) []manifest.Problem {
		return slices.Concat(k.CheckManifest(d), secrets.Check(d))
	})
	s.charts, err = s.newCharts(api, cluster, parser)
	if err != nil {
		return nil, err
	}
	api.ConnectCharts(s.charts.Manages)
	api.ConnectClaims(s.definesClaim)
	api.ConnectServices(s.serviceDefinition)
	s.staticGate = s.newStaticGate()
	s.dir = manifestdir.New(manifestdir.Config{
		Dir:        env.cfg.ManifestDir,
		Recursive:  true,
		WaitForGit: true,
		NoRemoval:  env.isFallback(),
		Unused:     neverHadManifests(env.in, parser),
		StateFile:  env.in.ManifestState(),
		Period:     env.cfg.Kubelet.FileCheckFrequency.Duration,
		Quiet:      manifestdir.DefaultQuiet,
		Parser:     parser,
		Check:      check,
		Gate:       s.staticGate,
		Kustomize:  kustomize.BuildWithLog(env.logger(componentManifests)),
		Publish:    s.publishDir,
		Metrics:    env.metrics,
		Log:        env.logger(componentManifests),
	})
	s.repository = s.newRepository(parser, check)
	s.apps, err = s.newApplications(api, cluster, parser)
	if err != nil {
		return nil, err
	}
	if !env.cfg.ManifestURL.IsSet() {
		return s, nil
	}
	s.url, err = manifesturl.New(manifesturl.Config{
		Source:    env.cfg.ManifestURL,
		Node:      env.cfg.NodeName,
		StateFile: env.in.ManifestURLState(),
		Parser:    parser.CoreKinds(),
		Check:     k.CheckURLManifest,
		Publish:   s.publishURL,
		Metrics:   env.metrics,
		Log:       env.logger(componentManifestURL),
	})
	return s, err
}

func (s *sources) newCharts(api *apiServer, cluster *rollout.Cluster, parser *manifest.Parser) (*helmchart.Controller, error) {
	return helmchart.New(helmchart.Config{
		API:                api.AdminConfig(),
		Applier:            s.objects,
		FindHelm:           helmchart.FindHelm,
		LookupLocal:        s.services.LookupLocal,
		CacheDir:           s.env.in.Path("state", "charts"),
		WorkDir:            s.env.in.Run("helm"),
		StateFile:          s.env.in.Path("state", "releases.json"),
		Cluster:            cluster,
		Parser:             parser,
		RepairRestrictions: s.env.cfg.RollsBackAutomatically(),
		Log:                s.env.logger("charts"),
		Report: func(problems []manifest.Problem, others []health.Problem) {
			s.setProblems("charts", problems)
			s.setRolloutProblems("chart rollouts", others)
		},
	})
}

// addReaders adds the components that read the sources.
func (s *sources) addReaders(g *rungroup.Group) {
	g.Add("charts", s.charts.Run)
	g.Add("applications", s.apps.Run)
	g.Add("static pod edits", s.staticGate.Run)
	g.Add(componentManifests, s.env.status.Track(componentManifests, s.dir.Run, nil))
	if s.repository != nil {
		g.Add("repository", s.repository.Run)
	}
	if s.url != nil {
		g.Add(componentManifestURL, s.env.status.Track(componentManifestURL, s.url.Run, nil))
	}
}

// firstReads returns a channel for each source. After the source's first read, the channel receives
// whether the source's content is known.
func (s *sources) firstReads() []chan bool {
	if s.url == nil {
		return []chan bool{s.dirRead}
	}
	return []chan bool{s.dirRead, s.urlRead}
}

// publishDir passes the manifest directory's documents to the kubelet and the applications.
func (s *sources) publishDir(_ context.Context, set manifestdir.Set) {
	s.setProblems("manifests", set.Problems)
	s.env.status.SetProblems("manifest warnings", dirWarnings(set))
	s.env.status.SetProblems("encrypted files", s.secrets.Warnings(set.Documents))
	if set.Known {
		if s.services != nil {
			s.services.SetManifests(set.Documents)
		}
		s.kubelet.SetManifests(set.Documents)
		if s.env.cfg.Notifications.HeartbeatState {
			s.revision.Store(digestOf(set.Documents))
		}
		s.apps.Update(set, s.env.mayPrune(set))
	}
	select {
	case s.dirRead <- set.Known:
	default: // only the first read is awaited
	}
}

// manifestRevision returns the repository's applied commit, or else the digest of the directory's documents.
// It returns "" until the directory's content is known.
func (s *sources) manifestRevision() string {
	if !s.dir.State().Known {
		return ""
	}
	if status := s.repositoryStatus(); status != nil && status.Applied != nil {
		return status.Applied.Name
	}
	revision, _ := s.revision.Load().(string)
	return revision
}

// digestOf returns a short text that is the same on all nodes with these documents.
func digestOf(docs []manifest.Document) string {
	hash := sha256.New()
	for _, d := range docs {
		hash.Write(d.Written)
	}
	return hex.EncodeToString(hash.Sum(nil)[:6])
}

// mayPrune reports whether objects are deleted if the directory lacks their manifests. Manifests may be
// missing by accident while git rewrites the directory, if the repository's revision is lost, or while the
// node runs with older settings.
func (e *environment) mayPrune(set manifestdir.Set) bool {
	isComplete := set.Git.Name == "" && !set.RevisionLost
	return isComplete && !e.isFallback()
}

// dirWarnings returns the warnings about a directory's content that need no API.
func dirWarnings(set manifestdir.Set) []health.Problem {
	var warnings []health.Problem
	if git := set.Git; git.Name != "" {
		hint := shellword.Remedyf("finish it, or undo it with %q in that directory", shellword.Command("git", git.Name).Flag("--abort"))
		if git.Name == "checkout" {
			hint = shellword.Remedyf("if no git command is running, remove %s", git.Marker)
		}
		warnings = append(warnings, health.Problem{
			Code: health.GitInProgress, Severity: health.Warning, Hint: hint,
			Message: fmt.Sprintf("git is in the middle of a %s in the manifest directory, so nothing is pruned", git.Name),
		})
	}
	return append(warnings, pitfalls.Ineffective(set.Documents)...)
}

// publishURL passes the manifest URL's documents to the kubelet.
func (s *sources) publishURL(_ context.Context, set manifesturl.Set) {
	s.setProblems("manifest URL", set.Problems)
	if set.Known {
		s.kubelet.SetURLManifests(set.Documents)
	}
	select {
	case s.urlRead <- set.Known:
	default: // only the first read is awaited
	}
}

// setProblems publishes one reporter's problems in the status report and as events.
func (s *sources) setProblems(reporter string, problems []manifest.Problem) {
	s.env.status.SetProblems(reporter, inspect.ManifestProblems(problems))
	s.events.Update(reporter, problems)
}

// describe returns the status of every pod source, in order of precedence.
func (s *sources) describe(apiAddress string) []control.Source {
	cfg := &s.env.cfg
	all := inspect.FileSources(cfg.ManifestDir, cfg.NodeName, s.dir.State(), s.repositoryStatus())
	if s.url != nil {
		all = append(all, inspect.URLSource(cfg.NodeName, s.url.State()))
	}
	return append(all, inspect.APISource(apiAddress, s.kubelet.Pods(), s.kubelet.APISource()))
}

// neverHadManifests reports whether the node has no record of a manifest, not even a damaged record.
func neverHadManifests(in *instance.Instance, parser *manifest.Parser) bool {
	if _, err := os.Lstat(in.ManifestState()); !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	accepted, err := applier.Accepted(in.AppliedState(), parser)
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	return len(accepted) == 0
}
