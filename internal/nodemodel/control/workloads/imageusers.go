package workloads

import (
	"slices"
	"strings"

	"github.com/distribution/reference"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// UsersOfImage returns the sorted names of what needs an image: applications, and the workloads and pods that
// belong to none. refs are the image's ID, and its fully qualified tags and digests.
func UsersOfImage(refs []string, objects *Objects, apps []control.Application) []string {
	names := sets.New[string]()
	for _, app := range apps {
		if slices.ContainsFunc(neededImages(app), func(pin string) bool { return pinMatches(pin, refs) }) {
			names.Insert(app.Name)
		}
	}

	var users []health.Object
	for _, ref := range refs {
		for _, user := range objects.imageUsers(ref) {
			users = append(users, user.Object)
		}
	}
	owners := objects.Owners()
	for _, pod := range objects.Pods {
		// A pod may run an image whose tag has moved since.
		runs := func(s v1.ContainerStatus) bool { return s.ImageID != "" && slices.Contains(refs, s.ImageID) }
		isUser := slices.Contains(users, Ref("Pod", pod)) || slices.ContainsFunc(slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses), runs)
		if isUser && !HasEnded(pod) {
			users = slices.DeleteFunc(users, func(o health.Object) bool { return o == Ref("Pod", pod) })
			users = append(users, owners.OfPod(pod))
		}
	}

	for _, user := range users {
		if i := slices.IndexFunc(apps, func(app control.Application) bool { return slices.Contains(app.Workloads, user) }); i >= 0 {
			names.Insert(apps[i].Name)
		} else {
			names.Insert(strings.ToLower(user.Kind) + "/" + user.Name)
		}
	}
	return sets.List(names)
}

// neededImages returns the images that an application needs to start, to roll back, or to apply its files.
func neededImages(app control.Application) []string {
	return slices.Concat(control.ImagesInUse([]control.Application{app}), app.DesiredImages)
}

// pinMatches reports whether an image of a [control.Revision] is the image with refs.
func pinMatches(pin string, refs []string) bool {
	written, digest, isPinned := strings.Cut(pin, "@")
	if isPinned {
		return slices.ContainsFunc(refs, func(ref string) bool { return ref == digest || strings.HasSuffix(ref, "@"+digest) })
	}
	name, err := reference.ParseDockerRef(written)
	return err == nil && slices.Contains(refs, name.String())
}
