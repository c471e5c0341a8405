package provisionercmd

import (
	"fmt"
	"slices"

	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/diskselector"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// A selectorFlag is a deviceSelector in the YAML of the configuration.
type selectorFlag struct {
	text     string
	selector *diskselector.Selector // nil if the flag is not set
}

func (f *selectorFlag) String() string { return f.text }
func (f *selectorFlag) Type() string   { return "yaml" }

func (f *selectorFlag) Set(text string) error {
	f.text = text
	f.selector = &diskselector.Selector{}
	if err := yaml.UnmarshalStrict([]byte(text), f.selector); err != nil {
		return fmt.Errorf("want a deviceSelector, such as '{minSize: 500Gi, rotational: false}': %w", err)
	}
	return f.selector.Validate()
}

// filter returns the rows of the devices that the selector matches, or all rows without one.
func (f *selectorFlag) filter(rows []DiskRow, inventory *diskprobe.Inventory) ([]DiskRow, error) {
	if f.selector == nil {
		return rows, nil
	}
	devices, err := diskprobe.Devices()
	if err != nil {
		return nil, fmt.Errorf("list the host's disks: %w", err)
	}

	var matched []DiskRow
	identify := inventory.StableIDs()
	for _, d := range f.selector.Select(devices) {
		i := slices.IndexFunc(rows, func(r DiskRow) bool { return r.Device == d.Path })
		if i < 0 {
			// The device was attached after the rows were listed.
			continue
		}
		row := rows[i]
		if _, err := identify(d); err != nil && !row.Managed && row.unused() {
			row.State = lifecycle.StateIgnored
			row.Reason = diskselector.Unidentified(err)
		}
		matched = append(matched, row)
	}
	return matched, nil
}
