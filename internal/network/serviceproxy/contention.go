package serviceproxy

import (
	"net/netip"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// toleratedOverwrites is how often an overwritten status is restored at once. A single overwrite may
	// be a manual edit.
	toleratedOverwrites = 1
	// quietPeriod is how long a status must last for earlier overwrites to be forgotten.
	quietPeriod = time.Minute
	// maxContentionBackoff bounds the time until the proxy notices that the other writer has gone.
	maxContentionBackoff = time.Hour
)

// A statusWrite is the proxy's last write to the status of a Service. If the proxy has to repeat it,
// another writer has changed the status.
type statusWrite struct {
	service   types.UID
	replaced  string // the Service's resource version before the write
	addresses []netip.Addr
	at        time.Time
	// repeats counts the directly preceding writes of the same addresses.
	repeats int
	// contested is set once the proxy has backed off.
	contested bool
}

func (w statusWrite) isRepeatedBy(service types.UID, addresses []netip.Addr) bool {
	return w.service == service && slices.Equal(w.addresses, addresses)
}

// nextRepeat returns the earliest time at which the write may be repeated.
func (w statusWrite) nextRepeat() time.Time {
	if w.repeats < toleratedOverwrites {
		return w.at
	}
	return w.at.Add(retry.Backoff(w.repeats-toleratedOverwrites+1, quietPeriod, maxContentionBackoff))
}

// contentionProblem returns the problem of a Service whose status another controller overwrites repeatedly.
func contentionProblem(service types.NamespacedName) health.Problem {
	return health.Problem{
		Code: health.LoadBalancerContested, Severity: health.Error,
		Object:  health.Object{Kind: "Service", Namespace: service.Namespace, Name: service.Name},
		Message: "another controller, such as MetalLB, keeps replacing the host's addresses in its status, and the node does not route that controller's addresses",
		Hint:    `set network.loadBalancer to false in the configuration and run "holdfast restart"; or remove the other controller`,
	}
}
