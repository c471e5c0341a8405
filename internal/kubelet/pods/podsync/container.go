package podsync

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podadmit"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// containerConfig builds a container's CRI configuration.
func (r *run) containerConfig(ctx context.Context, st start, image pulled, moreMounts []v1.VolumeMount) (*runtimeapi.ContainerConfig, error) {
	c := st.container
	if err := podadmit.CheckEphemeral(r.pod, c.Name); err != nil {
		return nil, err
	}
	target, err := r.target(st)
	if err != nil {
		return nil, err
	}

	snapshot := r.newObjectSnapshot()
	env, err := r.env(ctx, c, snapshot)
	if err != nil {
		return nil, err
	}

	attempt := r.attempt(st)
	extended := *c
	extended.VolumeMounts = slices.Concat(c.VolumeMounts, moreMounts)
	mounts, err := r.mounts(ctx, &extended, env, attempt)
	if err != nil {
		return nil, err
	}

	devices, err := r.devices(c)
	if err != nil {
		return nil, err
	}
	deviceAllocation, err := r.s.cfg.Devices.Container(ctx, r.pod, c)
	if err != nil {
		return nil, err
	}
	if err := r.s.cfg.Dirs.CreateLogDir(r.pod.Namespace, r.pod.Name, r.pod.UID, c.Name); err != nil {
		return nil, err
	}

	config, err := r.node.Container(criconfig.ContainerInput{
		Pod: r.pod, Container: c, Attempt: attempt,
		ImageRef: image.ref, ImageUser: image.user,
		Env: env, Mounts: mounts, Devices: devices, Allocation: deviceAllocation, TargetID: target, Users: r.users,
		VolumeGroups: r.s.cfg.Volumes.Groups(r.pod.UID),
	})
	if err != nil {
		return nil, err
	}
	r.addFingerprint(ctx, config, c, snapshot)
	return config, nil
}

// attempt returns the restart count for this start. A container that was created and never ran does
// not count.
func (r *run) attempt(st start) int32 {
	if st.previous != nil {
		if st.previous.State == observed.Created {
			return st.previous.RestartCount
		}
		return st.previous.RestartCount + 1
	}

	// The runtime may lose containers, for example on reboot. Their logs must not be overwritten, and the
	// count in the API must not fall.
	attempt := reportedAttempt(r.reported, st.container.Name)
	if last, ok := r.s.cfg.Dirs.LastAttempt(r.pod.Namespace, r.pod.Name, r.pod.UID, st.container.Name); ok {
		return max(attempt, last+1)
	}
	return attempt
}

// reportedAttempt returns the lowest restart count that a pod's status allows for a container's next run.
func reportedAttempt(status *v1.PodStatus, container string) int32 {
	for _, s := range slices.Concat(status.InitContainerStatuses, status.ContainerStatuses) {
		switch {
		case s.Name != container:
		case s.State.Terminated != nil:
			return s.RestartCount + 1
		default:
			return s.RestartCount
		}
	}
	return 0
}

// target returns the ID of the container whose PID namespace an ephemeral container joins.
func (r *run) target(st start) (string, error) {
	if st.target == "" {
		return "", nil
	}
	c := r.status.Container(st.target)
	if c == nil {
		return "", fmt.Errorf("unable to find target container %v", st.target)
	}
	return c.ID, nil
}

// env returns a container's environment variables.
func (r *run) env(ctx context.Context, c *v1.Container, snapshot objectSnapshot) ([]criconfig.Var, error) {
	var services []*v1.Service
	if r.node.NeedsServices(r.pod) {
		var err error
		services, err = r.s.cfg.Services(ctx, r.pod.Namespace)
		// In a cluster a static pod starts without services: it may be the API server.
		optional := r.node.ServiceHost == "" && staticpod.IsStatic(r.pod)
		if err != nil && !optional {
			return nil, fmt.Errorf("services have not been read, cannot construct envvars: %w", err)
		}
	}
	return r.node.Env(r.pod, c, criconfig.EnvSources{
		PodIPs:   r.ips(),
		Services: services,
		ConfigMap: func(name string) (*v1.ConfigMap, error) {
			return snapshot.configMap(ctx, name)
		},
		Secret: func(name string) (*v1.Secret, error) {
			return snapshot.secret(ctx, name)
		},
		File: r.envFile,
	})
}

// envFile reads the file of a fileKeyRef. Details of a failure are only logged, because they could
// disclose the node's files to the pod's owner.
func (r *run) envFile(volume, path string) ([]byte, error) {
	dir, ok := r.s.cfg.Volumes.Paths(r.pod.UID)[volume]
	if !ok {
		return nil, fmt.Errorf("cannot find the volume %q referenced by FileKeyRef", volume)
	}
	content, err := r.s.cfg.Dirs.ReadIn(dir, path, criconfig.MaxEnvFile)
	switch {
	case err == nil:
		return content, nil
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("env file %q of volume %q: %w", path, volume, fs.ErrNotExist)
	}
	r.s.log.Warn("cannot read env file", "pod", r.name(), "volume", volume, "err", err)
	return nil, fmt.Errorf("couldn't read env file %q of volume %q", path, volume)
}

// mounts returns the container's mounts: its volumes, the hosts file and the
// termination message.
func (r *run) mounts(ctx context.Context, c *v1.Container, env []criconfig.Var, attempt int32) ([]*runtimeapi.Mount, error) {
	paths := r.s.cfg.Volumes.Paths(r.pod.UID)
	variables := criconfig.IndexEnv(env)
	var out []*runtimeapi.Mount
	for i := range c.VolumeMounts {
		m := &c.VolumeMounts[i]
		image := r.imageVolumes[m.Name].spec
		path, ok := paths[m.Name]
		if !ok && image == nil {
			return nil, fmt.Errorf("cannot find volume %q to mount into container %q", m.Name, c.Name)
		}
		sub, err := criconfig.SubPath(m, variables)
		if err != nil {
			return nil, err
		}
		if image == nil {
			path, err = r.mountSource(ctx, c, i, path, sub)
			if err != nil {
				return nil, err
			}
		}
		recursive, err := r.recursiveReadOnly(ctx, m)
		if err != nil {
			return nil, err
		}
		mount := criconfig.VolumeMount(r.pod, m, path, recursive)
		mount.Readonly = mount.Readonly || r.s.cfg.Volumes.ReadOnly(r.pod.UID, m.Name)
		relabel, err := r.s.cfg.Volumes.Relabel(r.pod.UID, m.Name)
		if err != nil {
			return nil, fmt.Errorf("volume %q: %w", m.Name, err)
		}
		mount.SelinuxRelabel = mount.SelinuxRelabel || relabel
		if image != nil {
			mount.Image = image
			mount.ImageSubPath = sub
		}
		out = append(out, mount)
	}

	if criconfig.NeedsHostsFile(r.pod, c, r.status.IPs) {
		path, err := r.hosts()
		if err != nil {
			return nil, err
		}
		out = append(out, criconfig.HostsMount(path))
	}
	if c.TerminationMessagePath != "" {
		path, err := r.s.cfg.Dirs.TerminationLog(r.pod.UID, c.Name, attempt)
		if err != nil {
			return nil, err
		}
		out = append(out, criconfig.TerminationMount(c, path))
	}
	return out, nil
}

// devices returns the container's block volumes.
func (r *run) devices(c *v1.Container) ([]*runtimeapi.Device, error) {
	if len(c.VolumeDevices) == 0 {
		return nil, nil
	}
	available := r.s.cfg.Volumes.Devices(r.pod.UID)
	var out []*runtimeapi.Device
	for i := range c.VolumeDevices {
		d := &c.VolumeDevices[i]
		device, ok := available[d.Name]
		if !ok {
			return nil, fmt.Errorf("cannot find volume %q to pass into container %q", d.Name, c.Name)
		}
		out = append(out, criconfig.VolumeDevice(r.pod, d, device.Path, device.ReadOnly))
	}
	return out, nil
}

func (r *run) recursiveReadOnly(ctx context.Context, m *v1.VolumeMount) (bool, error) {
	if m.RecursiveReadOnly == nil {
		return false, nil
	}
	handler, err := r.handler(ctx)
	if err != nil {
		return false, err
	}
	return criconfig.RecursiveReadOnly(m, r.node.SupportsRecursiveReadOnly(handler))
}

// mountSource returns the path of the host for one volume mount of a container, given the path of its volume.
func (r *run) mountSource(ctx context.Context, c *v1.Container, index int, volumePath, sub string) (string, error) {
	name := c.VolumeMounts[index].Name
	if err := r.s.cfg.Volumes.CheckHostPath(ctx, r.pod.UID, name, sub); err != nil {
		return "", reason.AwaitsHostPath(name, err)
	}
	if sub == "" {
		return volumePath, nil
	}
	return r.subPath(ctx, c, index, sub)
}

// subPath prepares a subPath mount. Details of a failure are only logged, because they could
// disclose the node's files to the pod's owner.
func (r *run) subPath(ctx context.Context, c *v1.Container, index int, sub string) (string, error) {
	name := c.VolumeMounts[index].Name
	ctx, cancel := context.WithTimeout(ctx, r.s.cfg.MountWait) // the volume may hang
	defer cancel()
	path, err := r.s.cfg.Volumes.SubPath(ctx, podvolumes.SubPath{PodUID: r.pod.UID, Volume: name, Path: sub, Container: c.Name, Index: index})
	if err != nil {
		if !errors.Is(err, context.Canceled) {
			r.s.log.Warn("cannot prepare subPath", "pod", r.name(), "container", c.Name, "volume", name, "err", err)
		}
		return "", fmt.Errorf("failed to prepare subPath for volumeMount %q of container %q", name, c.Name)
	}
	return path, nil
}

// hosts writes the pod's hosts file and returns its path.
func (r *run) hosts() (string, error) {
	content, err := r.hostsContent()
	if err != nil {
		return "", err
	}
	return r.s.cfg.Dirs.WriteHosts(r.pod.UID, content)
}

func (r *run) hostsContent() ([]byte, error) {
	if r.pod.Spec.HostNetwork {
		node, err := r.s.cfg.Dirs.NodeHosts()
		if err != nil {
			return nil, err
		}
		return criconfig.NodeHosts(node, r.pod.Spec.HostAliases), nil
	}
	name, domain, err := r.node.Hostname(r.pod)
	if err != nil {
		return nil, err
	}
	return criconfig.Hosts(r.ips(), name, domain, r.pod.Spec.HostAliases), nil
}
