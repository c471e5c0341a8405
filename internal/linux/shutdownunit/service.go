package shutdownunit

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	systemd "github.com/coreos/go-systemd/v22/dbus"
)

// requestTimeout bounds one sync, and the check of the command.
const requestTimeout = time.Minute

// ErrCheckFailed is reported when systemd could not run [Unit.Check], or that command failed.
var ErrCheckFailed = errors.New("systemd cannot run the command")

// A serviceState is what systemd knows of the service.
type serviceState struct {
	active        bool
	environment   []string
	after, before []string
	// followStop is the property that makes a unit stop with another one.
	followStop string
}

func inspect(ctx context.Context, conn *systemd.Conn, name string) (serviceState, error) {
	properties, err := conn.GetAllPropertiesContext(ctx, name)
	if err != nil {
		return serviceState{}, fmt.Errorf("inspect %s: %w", name, err)
	}
	s := serviceState{active: properties["ActiveState"] == "active", followStop: "StopPropagatedFrom"}
	s.environment, _ = properties["Environment"].([]string)
	s.after, _ = properties["After"].([]string)
	s.before, _ = properties["Before"].([]string)
	if _, supported := properties[s.followStop]; !supported {
		s.followStop = "PartOf" // Before systemd 249. It follows only a requested stop, and the next sync does the rest.
	}
	return s, nil
}

// sync creates the service, or replaces it if its definition has changed, and then updates its links.
// It may be interrupted at any point: a host that had a service still has one.
func (u Unit) sync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	conn, err := connect(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	if stopping, err := isStopping(ctx, conn); stopping || err != nil {
		return err
	}

	host, err := observe(ctx, conn, u.OwnDir)
	if err != nil {
		return err
	}
	service, err := inspect(ctx, conn, u.Name)
	if err != nil {
		return err
	}
	stopsFirst, err := u.orderedAfter(ctx, conn, service.before)
	if err != nil {
		return err
	}
	dependencies := host.dependencies(u.Name, stopsFirst)
	auxiliary := u.auxiliaryUnits(host)

	// While the service is replaced, a copy under another name stands in for it.
	if service.active && !slices.Contains(service.environment, u.digest()) {
		if err := u.startStandIn(ctx, conn, dependencies); err != nil {
			return err
		}
		auxiliary = append(auxiliary, u.standIn())
		service.active = false
	}
	if !service.active {
		service.after, err = u.recreate(ctx, conn, dependencies, auxiliary)
		if err != nil {
			return err
		}
		auxiliary = slices.DeleteFunc(auxiliary, func(name string) bool { return name != u.standIn() })
	}

	missing, obsolete := u.planLinks(dependencies, service.after, auxiliary, stopsFirst)
	for _, d := range missing {
		if err := u.startLink(ctx, conn, d, service.followStop); err != nil {
			return err
		}
	}
	for _, name := range obsolete { // The stand-in is among them.
		if err := stop(ctx, conn, name); err != nil {
			return err
		}
	}
	return nil
}

// auxiliaryUnits returns the names of the service's links, and of its stand-in if that exists.
func (u Unit) auxiliaryUnits(host hostState) (names []string) {
	for _, other := range host.units {
		if strings.HasPrefix(other.Name, auxiliaryPrefix(u.Name)) && runsOrStarts(other) {
			names = append(names, other.Name)
		}
	}
	return names
}

func (u Unit) standIn() string { return auxiliaryPrefix(u.Name) + "stand-in.service" }

// startStandIn starts a copy of the service that needs no links. The service must be active.
func (u Unit) startStandIn(ctx context.Context, conn *systemd.Conn, dependencies []dependency) error {
	var after []string
	for _, d := range dependencies {
		after = append(after, d.name)
	}
	if err := stop(ctx, conn, u.standIn()); err != nil { // An interrupted sync may have left one.
		return err
	}
	return u.startAs(ctx, conn, u.standIn(), after)
}

// recreate removes the service and its links, if they exist, and starts the service. It returns the units after which
// the service is ordered.
func (u Unit) recreate(ctx context.Context, conn *systemd.Conn, dependencies []dependency, auxiliary []string) (after []string, err error) {
	for _, name := range slices.Concat(auxiliary, []string{u.Name}) { // A link would keep the service's name in use.
		if name == u.standIn() {
			continue
		}
		if err := stop(ctx, conn, name); err != nil {
			return nil, err
		}
	}
	for _, d := range dependencies {
		if !d.needsLink() {
			after = append(after, d.name)
		}
	}
	return after, u.startAs(ctx, conn, u.Name, after)
}

func (u Unit) startAs(ctx context.Context, conn *systemd.Conn, name string, after []string) error {
	err := start(ctx, conn, name,
		systemd.PropDescription(u.Description),
		systemd.PropAfter(after...),
		commandProperty("ExecStart", u.Check...),
		commandProperty("ExecStop", u.Command...),
		property("Environment", append(slices.Clone(u.Environment), u.digest())),
		property("TimeoutStopUSec", uint64(u.Timeout.Microseconds())),
	)
	if errors.Is(err, errJobFailed) {
		return fmt.Errorf("%w %s", ErrCheckFailed, u.Check[0])
	}
	return err
}

// digest returns a variable for the service's environment that identifies its definition.
func (u Unit) digest() string {
	return fmt.Sprintf("HOLDFAST_UNIT_DIGEST=%x", sha256.Sum256(fmt.Append(nil, u)))
}
