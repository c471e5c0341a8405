package kubelet

import (
	"os"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/cpumanager"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

func newCPUManager(e *env, cgroups *podcgroup.Manager, changed func(types.UID)) (*cpumanager.Manager, error) {
	return cpumanager.New(cpumanager.Config{
		Policy:  e.CPUPolicy,
		Dir:     e.Dir,
		Sys:     os.DirFS("/sys"),
		Allowed: cgroups.CPUs,
		Users:   e.podView.deviceUsers,
		Running: e.runtime.containerCPUs,
		Pin:     e.runtime.client.PinContainer,
		Changed: changed,
		Metrics: e.Metrics,
		Log:     e.logger("cpumanager"),
	})
}

// containerCPUs returns the running containers with their CPUs. known reports whether the list is
// complete: the runtime was listed recently, and each running container has been inspected.
func (g *runtimeGroup) containerCPUs() (running []cpumanager.Container, known bool) {
	known = g.listedRecently()
	for _, pod := range g.pleg.Pods() {
		status, _ := g.cache.Get(pod.UID) // a failed inspection still returns the last known status
		for _, listed := range pod.Containers {
			if listed.State != observed.Running {
				continue
			}
			c := status.Container(listed.Name)
			if c == nil || c.ID != listed.ID {
				known = false
				continue
			}
			running = append(running, cpumanager.Container{Pod: pod.UID, Name: c.Name, ID: c.ID, CPUs: c.Resources.GetLinux().GetCpusetCpus()})
		}
	}
	return running, known
}
