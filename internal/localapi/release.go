package localapi

import (
	apimachineryversion "k8s.io/apimachinery/pkg/version"
	"k8s.io/apiserver/pkg/util/compatibility"
	basecompatibility "k8s.io/component-base/compatibility"

	"github.com/holdfast-dev/holdfast/internal/version"
)

// KubernetesVersion is the version of the linked Kubernetes libraries, which the API reports. A
// test compares it with go.mod.
const KubernetesVersion = version.Kubernetes

// release is the libraries' effective version with the release name that upstream's build would
// stamp into them.
type release struct {
	basecompatibility.EffectiveVersion
}

func effectiveVersion() release {
	return release{compatibility.DefaultBuildEffectiveVersion()}
}

// Info returns the content of /version.
func (r release) Info() *apimachineryversion.Info {
	info := r.EffectiveVersion.Info()
	info.GitVersion = KubernetesVersion
	info.GitTreeState = "clean"
	info.GitCommit = ""
	return info
}
