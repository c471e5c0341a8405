package claimdata

import (
	"context"
	"errors"
	"io"
	"maps"
	"sync/atomic"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// Progress shows the operator what is happening.
type Progress interface {
	// Step announces a step, a result or a warning, in one line.
	Step(text string)
	// Detail is Step for routine work, such as that for each of many volumes. The operator may not see the line.
	Detail(text string)
	// Begin starts the count of a claim's bytes, to which Add adds. total is an estimate, or 0.
	Begin(claim string, total int64)
	Add(bytes int64)
}

// An Agent is the process that runs the node.
type Agent interface {
	// Freeze freezes the running pods of claims and delays new pods while use runs. It passes use the
	// names of the frozen pods. The context of use is cancelled if the freeze fails.
	Freeze(ctx context.Context, r FreezeRequest, use func(ctx context.Context, frozen []string) error) error
	// Scratch makes the agent call RemoveScratch if this process is killed before it calls done.
	Scratch(ctx context.Context, dir string) (done func(), err error)
}

// A FreezeRequest says which pods an Agent is to freeze.
type FreezeRequest struct {
	// Claims has the NAMESPACE/NAME of at least one claim.
	Claims []string
	// Pods are further pods to freeze, which may use the data without a claim.
	Pods []types.UID
	// Exclusive makes the request fail instead of freezing a running pod.
	Exclusive bool
	// KeepRunning leaves the running pods alone, so that the request only locks the claims.
	KeepRunning bool
	// Activity returns a number that changes while the command makes progress. It is safe for
	// concurrent use.
	Activity func() uint64
}

// SessionConfig configures a Session.
type SessionConfig struct {
	// Agent is nil if the node is stopped. The caller has then locked the node, and has checked that
	// none of its pods runs.
	Agent    Agent
	Progress Progress
	// Backups are the paths of backup files. Inside a volume, they are neither read nor replaced.
	Backups []string
	// Writable adds to [Objects.Writable], for the workloads that are not in the store.
	Writable []string
	// RestoredLinks is the [Config.LinksFile] of a node that is being restored, or "".
	RestoredLinks string
	// WasFollowed, if set, is called for a symlink in a claim's path that a container could have created, and that is
	// not on record. It reports whether the link is the owner's nevertheless. stores are the arguments of SetObjects.
	WasFollowed func(claim, link string, stores []Objects) bool
}

// A Session is one command's access to the data of claims.
type Session struct {
	*Gate
	agent    Agent
	progress Progress
	backups  []string

	writable    []string  // see SessionConfig
	stores      []Objects // see SetObjects
	links       ownerLinks
	wasFollowed func(claim, link string, stores []Objects) bool

	podMounts PodMounts // see SetObjects
	// containers serves only the reads. A replacement of data never relies on mounts that it has read earlier.
	containers *diskprobe.ContainerCache

	volumes  []*Volume       // the volumes of all claims; see SetObjects
	activity *atomic.Uint64  // counts the files and chunks that were copied
	attached []poolVolume    // the image files that this session has mounted
	frozen   map[string]bool // the claims whose pods this session has frozen or excluded
	output   *fence          // guards the streams of all Writers
	restore  int64           // identifies the plans of this session in the undo log
}

// A poolVolume names a directory volume.
type poolVolume struct {
	pool dirpool.Pool
	name string
}

// Open begins a session, which the caller closes.
func (g *Gate) Open(cfg SessionConfig) *Session {
	return &Session{
		Gate:     g,
		agent:    cfg.Agent,
		progress: cfg.Progress,
		backups:  cfg.Backups,
		writable: cfg.Writable,
		activity: &atomic.Uint64{},
		output:   &fence{},
		frozen:   map[string]bool{},

		containers:  &diskprobe.ContainerCache{},
		links:       loadOwnerLinks(g.cfg.LinksFile, cfg.RestoredLinks),
		wasFollowed: cfg.WasFollowed,
	}
}

// SetObjects tells the session which claims the node has, so that it finds those that share a
// directory. A restore passes the objects of both the present store and the restored one.
func (s *Session) SetObjects(objects ...Objects) {
	s.volumes = nil
	s.stores = objects
	s.podMounts = PodMounts{}
	s.containers = &diskprobe.ContainerCache{}
	for _, o := range objects {
		volumes, _ := o.List()
		s.volumes = append(s.volumes, volumes...)
		maps.Copy(s.podMounts, o.Mounts)
	}
}

// AddHostDirectory makes a host directory count as a claim where directories overlap, until the next SetObjects.
// It ignores a directory whose path a container has redirected, which would otherwise claim a part of another volume.
func (s *Session) AddHostDirectory(v *Volume) {
	if !s.isRedirected(v) {
		s.volumes = append(s.volumes, v)
	}
}

// Close unmounts the image files that were mounted for a stopped node.
func (s *Session) Close() error {
	if s.agent != nil {
		return nil
	}
	var errs []error
	for _, v := range s.attached {
		errs = append(errs, v.pool.Detach(v.name))
	}
	return errors.Join(errs...)
}

// A Writer writes the data of volumes into a tar stream.
type Writer = treetar.Writer

// A Stream yields the entries of a tar archive.
type Stream = treetar.Stream

// NewWriter returns a Writer to w, which should be buffered.
func (s *Session) NewWriter(w io.Writer) *Writer {
	advance := func(bytes int64) { s.output.do(func() { s.advance(bytes) }) }
	return treetar.NewWriter(fencedWriter{s.output, w}, advance)
}

// advance counts bytes that were copied.
func (s *Session) advance(bytes int64) {
	s.activity.Add(1)
	s.progress.Add(bytes)
}

// Exclude runs use while no pod of the claims runs. It fails if a pod is running, and makes new
// pods wait.
func (s *Session) Exclude(ctx context.Context, claims []string, use func(context.Context) error) error {
	request := FreezeRequest{Claims: claims, Exclusive: true}
	return s.requestFreeze(ctx, request, func(ctx context.Context, _ []string) error { return use(ctx) })
}

// Reserve is Exclude for claims of which only a part is replaced. It leaves the running pods alone, but makes new pods
// wait, and keeps backups and other restores away.
func (s *Session) Reserve(ctx context.Context, claims []string, use func(context.Context) error) error {
	request := FreezeRequest{Claims: claims, KeepRunning: true}
	return s.requestFreeze(ctx, request, func(ctx context.Context, _ []string) error { return use(ctx) })
}

// requestFreeze calls Agent.Freeze for the claims that the session has not frozen yet.
func (s *Session) requestFreeze(ctx context.Context, r FreezeRequest, use func(ctx context.Context, frozen []string) error) error {
	var claims []string
	for _, claim := range r.Claims {
		if !s.frozen[claim] {
			s.frozen[claim] = true
			claims = append(claims, claim)
		}
	}
	defer func() {
		for _, claim := range claims {
			delete(s.frozen, claim)
		}
	}()

	if s.agent == nil || len(claims) == 0 {
		return use(ctx, nil)
	}
	r.Claims = claims
	r.Activity = s.activity.Load
	return s.agent.Freeze(ctx, r, use)
}
