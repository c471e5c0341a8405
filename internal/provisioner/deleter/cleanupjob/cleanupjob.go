// Package cleanupjob is the Job controller: it cleans a block device in a Job with the same spec as
// upstream's, so that either provisioner can complete the other's Jobs.
//
// A Controller is safe for concurrent use with different Jobs.
package cleanupjob

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	typedbatchv1 "k8s.io/client-go/kubernetes/typed/batch/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/telemetry"
)

const (
	labelPV    = "pv"
	labelPVUID = "pvuuid"

	// Jobs are few and rare, so they are polled: a watch would cost every node a permanent
	// connection.
	firstPoll      = 50 * time.Millisecond
	maxPoll        = 3 * time.Second
	requestTimeout = 30 * time.Second
)

// A Controller runs the cleanup Jobs of one node.
type Controller struct {
	jobs    typedbatchv1.JobInterface
	image   string
	cache   *volumecache.Cache
	metrics *telemetry.Metrics
}

// New returns a controller whose Jobs run image.
func New(jobs typedbatchv1.JobInterface, image string, cache *volumecache.Cache, metrics *telemetry.Metrics) *Controller {
	return &Controller{jobs: jobs, image: image, cache: cache, metrics: metrics}
}

// Complete waits until the task's Job has finished, and returns its creation time. If there is no
// Job yet it creates one, provided that check passes. The Job is never deleted, even when ctx is
// done.
func (c *Controller) Complete(ctx context.Context, task lifecycle.Task, check func() error) (time.Time, error) {
	job, err := c.get(ctx, task.Record.Job)
	if err != nil {
		return time.Time{}, err
	}

	// The success of an earlier PV's Job proves nothing, so such a Job is replaced.
	isCurrent := job != nil && job.DeletionTimestamp == nil && job.Labels[labelPVUID] == ownerID(task.Record)
	if !isCurrent {
		job, err = c.create(ctx, task, check)
		if err != nil {
			return time.Time{}, err
		}
	}

	for polls := 1; job.Status.Succeeded == 0; polls++ {
		if err := jobFailure(job); err != nil {
			return time.Time{}, err
		}
		if !retry.Sleep(ctx, retry.JitteredBackoff(polls, firstPoll, maxPoll)) {
			return time.Time{}, ctx.Err()
		}
		current, err := c.get(ctx, job.Name)
		switch {
		case err != nil:
			// The Job continues while the API is unreachable.
		case current == nil || current.UID != job.UID:
			return time.Time{}, fmt.Errorf("job %s was deleted before it had finished", job.Name)
		default:
			job = current
		}
	}
	return job.CreationTimestamp.Time, nil
}

func (c *Controller) create(ctx context.Context, task lifecycle.Task, check func() error) (*batchv1.Job, error) {
	if c.image == "" {
		return nil, errors.New("useJobForCleaning needs the environment variable JOB_CONTAINER_IMAGE")
	}
	if err := c.Remove(ctx, task.Record.Job); err != nil {
		return nil, err
	}
	if err := check(); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	start := time.Now()
	job, err := c.jobs.Create(ctx, c.newJob(task, start), metav1.CreateOptions{})
	c.metrics.Request("create", start, err)
	if err != nil {
		return nil, fmt.Errorf("create Job %s: %w", task.Record.Job, err)
	}
	return job, nil
}

// Exists reports whether there is a Job of that name.
func (c *Controller) Exists(ctx context.Context, name string) (bool, error) {
	job, err := c.get(ctx, name)
	return job != nil, err
}

// Remove deletes a Job, if it exists, and waits until it and its pods are gone.
func (c *Controller) Remove(ctx context.Context, name string) error {
	for polls := 1; ; polls++ {
		job, err := c.get(ctx, name)
		if job == nil {
			return err
		}
		if job.DeletionTimestamp == nil {
			start := time.Now()
			err := c.jobs.Delete(ctx, name, metav1.DeleteOptions{
				PropagationPolicy: new(metav1.DeletePropagationForeground),
				Preconditions:     &metav1.Preconditions{UID: &job.UID},
			})
			c.metrics.Request("delete", start, err)
			if err != nil && !apierrors.IsNotFound(err) {
				return fmt.Errorf("delete Job %s: %w", name, err)
			}
		}
		if !retry.Sleep(ctx, retry.JitteredBackoff(polls, firstPoll, maxPoll)) {
			return fmt.Errorf("wait for the pods of Job %s to end: %w", name, ctx.Err())
		}
	}
}

// get returns nil for a Job that does not exist.
func (c *Controller) get(ctx context.Context, name string) (*batchv1.Job, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	job, err := c.jobs.Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("get Job %s: %w", name, err)
	}
	return job, nil
}

func jobFailure(job *batchv1.Job) error {
	for _, c := range job.Status.Conditions {
		if c.Type == batchv1.JobFailed && c.Status == v1.ConditionTrue {
			return fmt.Errorf("job %s failed: %s", job.Name, c.Message)
		}
	}
	return nil
}

// ownerID returns the UID of the PV that a Job cleans, or the record ID if there is no PV.
func ownerID(r lifecycle.Record) string { return cmp.Or(string(r.PVUID), r.ID) }

func (c *Controller) newJob(task lifecycle.Task, now time.Time) *batchv1.Job {
	node := c.cache.Node()
	class := task.Record.Class
	hostname := node.Labels[v1.LabelHostname]
	meta := metav1.ObjectMeta{
		Name:        task.Record.Job,
		Labels:      map[string]string{v1.LabelHostname: node.Name, labelPV: task.Record.PV, labelPVUID: ownerID(task.Record)},
		Annotations: map[string]string{"device": task.Entry.Path, "start-time": now.Format(time.RFC3339Nano)},
	}
	if len(node.Name) > validation.LabelValueMaxLength {
		meta.Labels[v1.LabelHostname] = hostname
	}

	hash := fnv.New32a()
	hash.Write([]byte(class.HostDir + class.MountDir))
	volume := fmt.Sprintf("mount-%x", hash.Sum32())

	pod := v1.PodSpec{
		RestartPolicy: v1.RestartPolicyOnFailure,
		NodeSelector:  map[string]string{v1.LabelHostname: hostname},
		// Two nodes may share a hostname label, so the affinity also requires this node's name. On the
		// other node, the Job would clean another disk.
		Affinity: &v1.Affinity{NodeAffinity: &v1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &v1.NodeSelector{
			NodeSelectorTerms: []v1.NodeSelectorTerm{{MatchFields: []v1.NodeSelectorRequirement{{
				Key:      metav1.ObjectNameField,
				Operator: v1.NodeSelectorOpIn,
				Values:   []string{node.Name},
			}}}},
		}}},
		Tolerations: c.cache.Scan().Settings.JobTolerations,
		Containers: []v1.Container{{
			Name:            "cleaner",
			Image:           c.image,
			Command:         class.BlockCleanerCommand,
			Env:             []v1.EnvVar{{Name: "LOCAL_PV_BLKDEVICE", Value: escapeExpansion(task.Entry.Path)}},
			SecurityContext: &v1.SecurityContext{Privileged: new(true)},
		}},
	}
	mount := func(name, hostPath, mountPath string) {
		pod.Volumes = append(pod.Volumes, v1.Volume{Name: name, VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{Path: hostPath}}})
		pod.Containers[0].VolumeMounts = append(pod.Containers[0].VolumeMounts, v1.VolumeMount{Name: name, MountPath: mountPath})
	}
	mount(volume, class.HostDir, class.MountDir)
	if class.MountDir != "/dev" {
		mount("dev", "/dev", "/dev")
	}
	return &batchv1.Job{ObjectMeta: meta, Spec: batchv1.JobSpec{
		Template: v1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: meta.Labels, Annotations: meta.Annotations}, Spec: pod},
	}}
}

// escapeExpansion prevents the kubelet from expanding $(NAME) and $$ in a variable's value.
func escapeExpansion(s string) string { return strings.ReplaceAll(s, "$", "$$") }
