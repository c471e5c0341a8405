package rules

import (
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

// registryGrace is how long a registry may take to send a manifest before that is a warning.
const registryGrace = 20 * time.Second

// downloadProblems warns about the downloads whose registry has not responded. It omits the objects for which
// others already has a failed pull.
func (e *evaluation) downloadProblems(others []health.Problem) []health.Problem {
	var problems []health.Problem
	for _, d := range e.Downloads {
		// Pulls of the same image wait for each other, so the response to any of them counts.
		hasResponse := slices.ContainsFunc(e.Downloads, func(other control.Download) bool {
			return other.IsOf(d.Image) && (other.TotalBytes > 0 || other.Bytes > 0)
		})
		if hasResponse || e.Now.Sub(d.Started) < registryGrace {
			continue
		}

		for _, p := range e.waitingFor(d) {
			p.Code = health.ImagePullFailed
			isSame := func(other health.Problem) bool { return other.Code == p.Code && other.Object == p.Object }
			if slices.ContainsFunc(others, isSame) || slices.ContainsFunc(problems, isSame) {
				continue
			}
			p.Severity = health.Warning
			p.Since = d.Started
			p.Image = d.Image
			p.Message = "the registry has not responded: waiting for image " + e.withLoadedVersions(d.Image)
			p.Hint = "check the image's name and tag, and that this host reaches the registry" + ownImageHint
			problems = append(problems, p)
		}
	}
	return problems
}

// waitingFor returns a problem, with only its Object and Pod, for each pod that waits for a download. Without such a
// pod, it returns one for each application that is being checked. A held application already shows its cause.
func (e *evaluation) waitingFor(d control.Download) (waiting []health.Problem) {
	for _, pod := range e.Pods {
		if pod.DeletionTimestamp == nil && d.Blocks(pod) {
			waiting = append(waiting, health.Problem{Object: e.owners.OfPod(pod), Pod: pod.Name})
		}
	}
	if len(waiting) > 0 {
		return waiting
	}
	for _, app := range e.Applications {
		if app.State == appstatus.Checking && slices.Contains(d.Applications, app.Name) {
			waiting = append(waiting, health.Problem{Object: control.ApplicationObject(app.Name)})
		}
	}
	return waiting
}

// withLoadedVersions returns an image's name, followed by some loaded images of the same repository, because the
// manifest may have the wrong tag.
func (e *evaluation) withLoadedVersions(image string) string {
	var loaded []string
	for _, name := range e.LoadedImages {
		if imagepin.SameRepository(name, image) {
			loaded = append(loaded, name)
		}
	}
	if len(loaded) == 0 {
		return image
	}
	return image + " (the node has loaded " + brief.List(loaded, ", ") + ")"
}
