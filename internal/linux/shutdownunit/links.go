package shutdownunit

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	systemd "github.com/coreos/go-systemd/v22/dbus"
)

// link returns the name of the link to a dependency, and whether that link is permanent.
//
// The link to an ordinary service is permanent, so that a service that restarts or runs from a timer causes no further
// work. Any other link ends with its dependency, because there is no limit to the names of sessions, mounts and
// instances of templates.
func (u Unit) link(d dependency) (name string, permanent bool) {
	name = u.permanentPrefix() + d.name
	isOrdinary := strings.HasSuffix(d.name, ".service") && !strings.Contains(d.name, "@") && !d.transient
	if isOrdinary && len(name) <= maxUnitName {
		return name, true
	}
	sum := sha256.Sum256([]byte(d.name))
	return fmt.Sprintf("%s%x.service", auxiliaryPrefix(u.Name), sum[:6]), false
}

func (u Unit) permanentPrefix() string { return auxiliaryPrefix(u.Name) + "keeps-" }

// planLinks returns the dependencies that need a link, and those of the auxiliary units that have no use.
// after has the units that the service itself is ordered after, and stopsFirst those that are ordered after it.
func (u Unit) planLinks(dependencies []dependency, after, auxiliary, stopsFirst []string) (missing []dependency, obsolete []string) {
	used := map[string]bool{}
	for _, d := range dependencies {
		name, _ := u.link(d)
		used[name] = true
		if !slices.Contains(after, d.name) && !slices.Contains(auxiliary, name) {
			missing = append(missing, d)
		}
	}
	for _, name := range auxiliary {
		kept, permanent := strings.CutPrefix(name, u.permanentPrefix())
		if !used[name] && (!permanent || slices.Contains(stopsFirst, kept)) {
			obsolete = append(obsolete, name)
		}
	}
	return missing, obsolete
}

// startLink creates the link to a dependency. followStop is the property that makes a unit stop with another one.
func (u Unit) startLink(ctx context.Context, conn *systemd.Conn, d dependency, followStop string) error {
	name, permanent := u.link(d)
	properties := []systemd.Property{
		systemd.PropDescription("Keep " + d.name + " until the pods have stopped"),
		systemd.PropAfter(d.name),
		systemd.PropBefore(u.Name),
		// A link that outlived the service would keep the service's name in use. Unlike followStop, this also follows a
		// stop that ignores dependencies.
		systemd.PropBindsTo(u.Name),
		// A service needs a command. With one at the start, systemd removes the link as soon as it is stopped.
		commandProperty("ExecStart", "/bin/sh", "-c", ":"),
	}
	if !permanent {
		// BindsTo would not do here, because it keeps a unit with StopWhenUnneeded running.
		properties = append(properties, property(followStop, []string{d.name}))
	}
	return start(ctx, conn, name, properties...)
}
