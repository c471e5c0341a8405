package diskselector

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

const (
	// Prefix starts the names of the links that a Linker manages. It ignores all other entries.
	Prefix = "selected-"

	byIDDir = "/dev/disk/by-id"
	// bootDir has links to the devices that udev gives no stable name. Like all of /dev it is empty
	// after a reboot, so a link can never lead to a disk that inherited a kernel name from an
	// earlier boot.
	bootDir = "/dev/holdfast"
)

// hardwareIDs are the kinds of names in byIDDir that identify one device regardless of its content.
var hardwareIDs = []string{"wwn-", "nvme-eui.", "nvme-uuid.", "ata-", "virtio-", "dm-uuid-", "md-uuid-"}

// A Linker maintains the links to selected devices. It is not safe for concurrent use.
type Linker struct {
	inventory *diskprobe.Inventory
	claimed   func(hostPath string) bool
	warn      func(message string)
	warned    map[string][]string // the last warnings, by directory
}

// NewLinker returns a Linker. claimed reports whether the PersistentVolume at a host path has or had
// a claim. warn is called once for each selected device that cannot be linked.
func NewLinker(inventory *diskprobe.Inventory, claimed func(hostPath string) bool, warn func(message string)) *Linker {
	return &Linker{inventory: inventory, claimed: claimed, warn: warn, warned: map[string][]string{}}
}

// Sync updates the links in a discovery directory, which is hostDir on the host and mountDir in
// this process. A device has a link while it is selected or claimed, so a change of the selector
// never takes a disk from its pod.
func (l *Linker) Sync(s *Selector, hostDir, mountDir string) error {
	devices, err := diskprobe.Devices()
	if err != nil {
		return fmt.Errorf("list devices: %w", err)
	}
	if err := os.MkdirAll(mountDir, 0o755); err != nil {
		return err
	}

	entries, err := os.ReadDir(mountDir)
	if err != nil {
		return err
	}
	var errs []error
	desired := l.desired(s, devices, hostDir)
	if s.Frozen || len(s.EmptyKeys) > 0 && !slices.ContainsFunc(entries, isOwnLink) {
		maps.DeleteFunc(desired, func(name string, _ diskprobe.Device) bool {
			isLinked := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == name })
			return !isLinked && !l.claimed(filepath.Join(hostDir, name))
		})
	}
	for name, device := range desired {
		errs = append(errs, link(device, filepath.Join(mountDir, name), bootLink(hostDir, name)))
	}

	for _, e := range entries {
		_, isDesired := desired[e.Name()]
		if isDesired || !isOwnLink(e) {
			continue
		}
		errs = append(errs, remove(bootLink(hostDir, e.Name())))
		// The link of a claimed disk remains, so that it works again as soon as the disk returns.
		if !l.claimed(filepath.Join(hostDir, e.Name())) {
			errs = append(errs, remove(filepath.Join(mountDir, e.Name())))
		}
	}
	return errors.Join(errs...)
}

func isOwnLink(e fs.DirEntry) bool {
	return strings.HasPrefix(e.Name(), Prefix) && e.Type() == fs.ModeSymlink
}

// desired returns the devices that must have a link, by the link's name. It warns of each selected
// device that has no stable ID.
func (l *Linker) desired(s *Selector, devices []diskprobe.Device, hostDir string) map[string]diskprobe.Device {
	var warnings []string
	desired := map[string]diskprobe.Device{}
	selected := s.Select(devices)
	identify := l.inventory.StableIDs()
	for _, d := range devices {
		isSelected := slices.Contains(selected, d)
		switch id, err := identify(d); {
		case err == nil && (isSelected || l.claimed(filepath.Join(hostDir, LinkName(id)))):
			desired[LinkName(id)] = d
		case err != nil && isSelected:
			warning := d.Path + " " + Unidentified(err)
			warnings = append(warnings, warning)
			if !slices.Contains(l.warned[hostDir], warning) {
				l.warn(warning)
			}
		}
	}
	l.warned[hostDir] = warnings
	return desired
}

// Unidentified explains why a matching device without a stable identity is not used.
func Unidentified(cause error) string {
	return fmt.Sprintf("matches the selector, but could not be recognized after a reboot: %v; link it into the discovery directory manually", cause)
}

var unsafeRuns = regexp.MustCompile(`[^A-Za-z0-9.]+`)

// LinkName returns the name of the link to the device with a stable ID. PersistentVolumes store
// it, so it must never change.
func LinkName(id string) string {
	const maxReadable = 64
	readable := unsafeRuns.ReplaceAllString(id, "-")
	sum := sha256.Sum256([]byte(id))
	return fmt.Sprintf("%s%s-%x", Prefix, readable[:min(len(readable), maxReadable)], sum[:6])
}

// bootLink returns a path in bootDir that no other discovery directory uses.
func bootLink(hostDir, name string) string {
	sum := sha256.Sum256([]byte(hostDir))
	return filepath.Join(bootDir, fmt.Sprintf("%x-%s", sum[:4], name))
}

// link makes path a symlink to a device. It prefers udev's name for the device in byIDDir, which works
// even before the provisioner has started. Otherwise path points at fallback, a link in bootDir, and
// fallback points at the device.
func link(d diskprobe.Device, path, fallback string) error {
	if target, _ := os.Readlink(path); filepath.Dir(target) == byIDDir && deviceAt(target) == d.Number {
		return nil
	}
	entries, _ := os.ReadDir(byIDDir) // missing without udev
	for _, e := range entries {
		target := filepath.Join(byIDDir, e.Name())
		isHardwareID := slices.ContainsFunc(hardwareIDs, func(kind string) bool { return strings.HasPrefix(e.Name(), kind) })
		if isHardwareID && deviceAt(target) == d.Number {
			if err := symlink(target, path); err != nil {
				return err
			}
			return remove(fallback)
		}
	}

	if err := os.MkdirAll(bootDir, 0o755); err != nil {
		return err
	}
	if err := symlink(d.Path, fallback); err != nil {
		return err
	}
	return symlink(fallback, path)
}

// symlink creates or atomically replaces a link. It writes nothing if the link is correct, because
// every change of a discovery directory triggers a scan.
func symlink(target, path string) error {
	if current, _ := os.Readlink(path); current == target {
		return nil
	}
	// The temporary name starts with Prefix too, so Sync removes it if a crash leaves it behind.
	return atomicfile.Symlink(target, path, path+".new")
}

func remove(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
