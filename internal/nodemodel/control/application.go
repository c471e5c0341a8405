package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// An Application is a group of manifests that changes as a whole.
type Application struct {
	Name string `json:"name"`
	// State is Good, Checking, Held, OnTrial, Failed, RollingBack, RolledBack, Paused or Stopped.
	State string `json:"state"`
	// Message is the cause of the states Held, Failed and RolledBack, and of a long Checking or OnTrial. It quotes no log.
	Message string `json:"message,omitempty"`
	// Pending is set while the outcome of the latest change is not known.
	Pending bool `json:"pending,omitempty"`
	Stopped bool `json:"stopped,omitempty"`
	// Starting is set after a start, until the node has checked the data and the pending change.
	Starting bool `json:"starting,omitempty"`
	// AwaitsData is set while the applied revision is not started, because its data is gone.
	AwaitsData bool `json:"awaitsData,omitempty"`
	// PausedByOwner is set from "holdfast pause" until the application is resumed, or started as a whole.
	PausedByOwner bool `json:"pausedByOwner,omitempty"`
	// RenameOf is the application that the node takes this one to be a rename of, until the change is good.
	RenameOf string `json:"renameOf,omitempty"`
	// StaticPods are in the files or the directory of the application, or use its claims. They are not stopped with it.
	StaticPods []health.Object `json:"staticPods,omitempty"`
	// StoppedWorkloads were stopped one by one, which pauses the application. StoppedServices lead only to them.
	StoppedWorkloads []health.Object `json:"stoppedWorkloads,omitempty"`
	StoppedServices  []health.Object `json:"stoppedServices,omitempty"`
	// Revision is the number of the applied revision, or 0.
	Revision int `json:"revision,omitempty"`
	// LastGood is the number of the revision to which a rollback would return, or 0.
	LastGood int `json:"lastGood,omitempty"`
	// Files are named as in problems.
	Files []string `json:"files"`
	// Namespaces are those in which it has objects, or which it defines. A HelmChart counts in that of its release.
	Namespaces []string `json:"namespaces,omitempty"`
	// DesiredImages are the images that the files name, which the applied revision may lack. Those of a chart
	// are known only if it was rolled back.
	DesiredImages []string `json:"desiredImages,omitempty"`

	Workloads []health.Object `json:"workloads,omitempty"`
	Services  []health.Object `json:"services,omitempty"`
	// Privileged are those of Workloads whose pods the Pod Security level "baseline" would reject, apart from Jobs.
	Privileged []health.Object `json:"privileged,omitempty"`
	// Hosts are the host names of the application's Ingresses and routes.
	Hosts []string `json:"hosts,omitempty"`
	// Claims are the claims that the application defines or mounts, as NAMESPACE/NAME.
	Claims []string `json:"claims,omitempty"`
	// HostPaths are the hostPath volumes that its pods can write to.
	HostPaths []string `json:"hostPaths,omitempty"`
	// HostVolumes are those of HostPaths that can store data, and all hostPath volumes with a backup annotation.
	HostVolumes []hostvolume.Volume `json:"hostVolumes,omitempty"`
	// Mounts say which parts of claims and hostPath volumes its containers use.
	Mounts []Mount `json:"mounts,omitempty"`
	// Outdated are the containers that were left running when the application changed their configuration.
	Outdated []OutdatedConfig `json:"-"`

	History []Revision `json:"history,omitempty"` // the oldest first
	Merges  []Merge    `json:"merges,omitempty"`  // the oldest first
}

// A Mount is a use of a volume by containers.
type Mount struct {
	// Volume is the NAMESPACE/NAME of a claim, or the clean path of a hostPath volume.
	Volume string `json:"volume"`
	// SubPath is clean, or "" for the whole volume. For a subPathExpr, it is the directory before the first variable.
	SubPath  string `json:"subPath,omitempty"`
	Writable bool   `json:"writable,omitempty"`
}

// MountsOf returns the distinct mounts of claims and hostPath volumes in some pods of a namespace.
func MountsOf(namespace string, specs ...*corev1.PodSpec) (mounts []Mount) {
	seen := map[Mount]bool{}
	for _, spec := range specs {
		for _, m := range poddata.Mounts(namespace, spec) {
			mount := Mount{SubPath: m.FixedSubPath, Writable: m.Writable}
			switch {
			case m.Volume.HostPath != nil:
				mount.Volume = path.Clean(m.Volume.HostPath.Path)
			case m.Volume.PersistentVolumeClaim != nil:
				mount.Volume = namespace + "/" + m.Volume.PersistentVolumeClaim.ClaimName
			default:
				continue
			}
			if !seen[mount] {
				seen[mount] = true
				mounts = append(mounts, mount)
			}
		}
	}
	return mounts
}

// A Merge is the end of an application whose files have all moved into another. Its history is not retained.
type Merge struct {
	Application string    `json:"application"`
	Time        time.Time `json:"time"`
}

// An OutdatedConfig is a change of ConfigMaps or Secrets that has not run while one of some containers still does.
type OutdatedConfig struct {
	// Objects are the changed objects, such as "ConfigMap site".
	Objects []string
	// Containers are IDs as in the status of a pod.
	Containers []string
}

// PrivilegedWorkloads returns [Application.Privileged] of all applications.
func PrivilegedWorkloads(apps []Application) (workloads []health.Object) {
	for _, app := range apps {
		workloads = append(workloads, app.Privileged...)
	}
	return workloads
}

// ImagesInUse returns the images of each application's applied revision, and of its last good revision.
func ImagesInUse(apps []Application) (images []string) {
	for _, app := range apps {
		for _, r := range app.History {
			if r.Number == app.Revision || r.Number == app.LastGood {
				images = append(images, r.Images...)
			}
		}
	}
	return images
}

// A Revision is a version of an application that has been applied.
type Revision struct {
	Number int       `json:"number"`
	Time   time.Time `json:"time"`
	Commit string    `json:"commit,omitempty"`
	// Images are references as they are written, followed by "@" and a digest if they are pinned.
	Images []string `json:"images,omitempty"`
	// Outcome is OnTrial, Good, Failed, RollingBack, RolledBack, or Replaced if another revision ended its trial.
	Outcome string `json:"outcome"`
	// Message is the cause of a failure.
	Message string `json:"message,omitempty"`
}

// An ImageUpdate is a tag that resolves to another image than the pinned one. For the range of a chart, Image is
// "chart NAME", and From and To are versions.
type ImageUpdate struct {
	Image string `json:"image"`
	From  string `json:"from"`
	To    string `json:"to"`
	// Skipped is set if the image is not applied, because it was rolled back.
	Skipped bool `json:"skipped,omitempty"`
}

// UpdateOptions modify an update of images.
type UpdateOptions struct {
	// DryRun only lists the tags that have moved.
	DryRun bool
	// SkipRolledBack leaves out the images that were rolled back.
	SkipRolledBack bool
}

// Applications changes the applications of a node. Its methods are called concurrently, and are
// described at the Client.
type Applications interface {
	applicationReporter
	mover
	List(ctx context.Context) ([]Application, error)
	Stop(ctx context.Context, name string) error
	Start(ctx context.Context, name string) error
	StartWithoutData(ctx context.Context, name string) error
	StartPaused(ctx context.Context, name string) error
	StopWorkload(ctx context.Context, name string, workload health.Object) error
	StartWorkload(ctx context.Context, name string, workload health.Object) error
	Pause(ctx context.Context, name string) error
	Resume(ctx context.Context, name string) error
	Restart(ctx context.Context, name string) error
	RollBack(ctx context.Context, name string, revision int) (int, error)
	UpdateImages(ctx context.Context, name string, opts UpdateOptions) ([]ImageUpdate, error)
}

// Applications returns the applications, sorted by name. Their states take into account every edit
// that was written, and every commit that was fetched, before the call.
func (c *Client) Applications(ctx context.Context) ([]Application, error) {
	return callApplications[[]Application](ctx, c, "list", nil)
}

// StopApplication removes the workloads of an application, and returns when their pods are gone.
// Its other objects are retained, and its Jobs run to their end.
func (c *Client) StopApplication(ctx context.Context, name string) error {
	return c.changeApplication(ctx, "stop", name)
}

// StartApplication undoes StopApplication. It does not wait for the pods.
func (c *Client) StartApplication(ctx context.Context, name string) error {
	return c.changeApplication(ctx, "start", name)
}

// StartApplicationWithoutData is StartApplication for an application whose data is gone, or whose pending edit is held
// because it would start without its data. It affects no later edit.
func (c *Client) StartApplicationWithoutData(ctx context.Context, name string) error {
	return c.changeApplication(ctx, "start-without-data", name)
}

// StartApplicationPaused is StartApplication for an application that was paused before its stop. The workloads
// return at the applied revision, and a pending change waits until the application is resumed.
func (c *Client) StartApplicationPaused(ctx context.Context, name string) error {
	return c.changeApplication(ctx, "start-paused", name)
}

// StopWorkload is StopApplication for one workload. The application is paused while its other workloads run.
func (c *Client) StopWorkload(ctx context.Context, name string, workload health.Object) error {
	return c.changeWorkload(ctx, "stop-workload", name, workload)
}

// StartWorkload starts one workload of an application. The pause ends with the last of the stopped workloads,
// unless PauseApplication has caused it.
func (c *Client) StartWorkload(ctx context.Context, name string, workload health.Object) error {
	return c.changeWorkload(ctx, "start-workload", name, workload)
}

// PauseApplication makes the node leave the objects of an application as they are.
func (c *Client) PauseApplication(ctx context.Context, name string) error {
	return c.changeApplication(ctx, "pause", name)
}

// ResumeApplication undoes PauseApplication.
func (c *Client) ResumeApplication(ctx context.Context, name string) error {
	return c.changeApplication(ctx, "resume", name)
}

// RestartApplication begins to replace the pods of an application, with the same images.
func (c *Client) RestartApplication(ctx context.Context, name string) error {
	return c.changeApplication(ctx, "restart", name)
}

// RollBackApplication returns an application to a good revision, or with 0 to the revision that ran
// before the last change. It returns that revision's number, and does not wait for the pods.
func (c *Client) RollBackApplication(ctx context.Context, name string, revision int) (int, error) {
	return callApplications[int](ctx, c, "rollback", url.Values{"name": {name}, "revision": {strconv.Itoa(revision)}})
}

// UpdateApplication resolves the tags of an application again, and returns those that have moved.
// Except in a dry run, it pulls their images and applies them as a revision.
func (c *Client) UpdateApplication(ctx context.Context, name string, opts UpdateOptions) ([]ImageUpdate, error) {
	query := url.Values{"name": {name}, "dryRun": {strconv.FormatBool(opts.DryRun)}, "skipRolledBack": {strconv.FormatBool(opts.SkipRolledBack)}}
	return callApplications[[]ImageUpdate](ctx, c, "update", query)
}

func (c *Client) changeApplication(ctx context.Context, verb, name string) error {
	_, err := callApplications[any](ctx, c, verb, url.Values{"name": {name}})
	return err
}

func (c *Client) changeWorkload(ctx context.Context, verb, name string, workload health.Object) error {
	_, err := callApplications[any](ctx, c, verb, url.Values{"name": {name}, "workload": {workload.String()}})
	return err
}

type applicationsResponse[T any] struct {
	Result T      `json:"result"`
	Error  string `json:"error,omitempty"`
}

func callApplications[T any](ctx context.Context, c *Client, verb string, query url.Values) (result T, err error) {
	body, err := c.do(ctx, http.MethodPost, "/applications/"+verb+"?"+query.Encode())
	if err != nil {
		return result, err
	}
	defer body.Close()

	var response applicationsResponse[T]
	if err := json.NewDecoder(body).Decode(&response); err != nil {
		return result, fmt.Errorf("read the node's response: %w", err)
	}
	if response.Error != "" {
		return result, errors.New(response.Error)
	}
	return response.Result, nil
}

func (s *Server) applications(w http.ResponseWriter, r *http.Request) {
	result, err := s.callApplications(r)
	response := applicationsResponse[any]{Result: result}
	if err != nil {
		response.Error = err.Error()
	}
	_ = json.NewEncoder(w).Encode(response) // fails only if the client has disconnected
}

func (s *Server) callApplications(r *http.Request) (any, error) {
	apps, err := s.cfg.Applications()
	if err != nil {
		return nil, err
	}

	ctx, name := r.Context(), r.FormValue("name")
	switch verb := r.PathValue("verb"); verb {
	case "list":
		return apps.List(ctx)
	case "watch":
		return s.watchApplications(ctx, apps, r.FormValue("version"))
	case "stop":
		return nil, apps.Stop(ctx, name)
	case "start":
		return nil, apps.Start(ctx, name)
	case "start-without-data":
		return nil, apps.StartWithoutData(ctx, name)
	case "plan-move":
		return apps.PlanMove(ctx, name, r.FormValue("overwrite") == "true")
	case "begin-move":
		return apps.BeginMove(ctx, name)
	case "note-copy":
		return nil, apps.NoteCopy(ctx, name, poddata.Location(r.FormValue("to")))
	case "start-paused":
		return nil, apps.StartPaused(ctx, name)
	case "stop-workload":
		return nil, apps.StopWorkload(ctx, name, health.ParseObject(r.FormValue("workload")))
	case "start-workload":
		return nil, apps.StartWorkload(ctx, name, health.ParseObject(r.FormValue("workload")))
	case "pause":
		return nil, apps.Pause(ctx, name)
	case "resume":
		return nil, apps.Resume(ctx, name)
	case "restart":
		return nil, apps.Restart(ctx, name)
	case "rollback":
		revision, err := strconv.Atoi(r.FormValue("revision"))
		if err != nil {
			return nil, fmt.Errorf("parse the revision: %w", err)
		}
		return apps.RollBack(ctx, name, revision)
	case "update":
		return apps.UpdateImages(ctx, name, UpdateOptions{DryRun: r.FormValue("dryRun") == "true", SkipRolledBack: r.FormValue("skipRolledBack") == "true"})
	default:
		return nil, fmt.Errorf("unknown request %q", verb)
	}
}

// ApplicationObject returns how problems name an application as a whole.
func ApplicationObject(name string) health.Object {
	return health.Object{Kind: "Application", Name: name}
}
