package nodeconfig

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/lib/statefile"
	"github.com/holdfast-dev/holdfast/internal/linux/podnet"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// ServiceRanges parses ServiceCIDR. It returns the zero value if ServiceCIDR is unset.
func (c Config) ServiceRanges() (CIDRs, error) {
	if c.ServiceCIDR == "" {
		return CIDRs{}, nil
	}
	ranges, err := parseCIDRs(c.ServiceCIDR, wellknown.DefaultServiceCIDR, podnet.CheckServiceRange)
	if err != nil {
		return CIDRs{}, fielderror.Clausef("serviceCIDR", "%q: %w", c.ServiceCIDR, err)
	}
	return ranges, nil
}

const serviceRangeVersion = 1

// serviceRangeFile is state/services.json. The cluster IPs in the store come from its range, so it
// is backed up and restored with the store and is not part of the instance's identity.
type serviceRangeFile struct {
	Version int          `json:"version"`
	Range   netip.Prefix `json:"range"`
	IPv6    netip.Prefix `json:"rangeIPv6,omitzero"`
}

func serviceRangePath(in *instance.Instance) string { return in.Path("state", "services.json") }

// LoadServiceRange returns the Service range of an instance, or the zero value if it has none yet.
// A store without the file has the API's default range.
func LoadServiceRange(in *instance.Instance) (CIDRs, error) {
	path := serviceRangePath(in)
	f, err := statefile.Load[serviceRangeFile](path, serviceRangeVersion)
	if errors.Is(err, fs.ErrNotExist) {
		if HasStore(in) {
			return CIDRs{IPv4: netip.MustParsePrefix(wellknown.DefaultServiceCIDR)}, nil
		}
		return CIDRs{}, nil
	}
	if errors.Is(err, statefile.ErrDamaged) {
		return CIDRs{}, fmt.Errorf("%w (restore it from a backup)", err)
	}
	if err != nil {
		return CIDRs{}, err
	}

	err = podnet.CheckServiceRange(f.Range)
	if err == nil && f.IPv6.IsValid() {
		err = podnet.CheckIPv6(f.IPv6)
	}
	if err != nil {
		return CIDRs{}, fmt.Errorf("%s is damaged: %w (restore it from a backup)", path, err)
	}
	return CIDRs{f.Range, f.IPv6}, nil
}

// SaveServiceRange records the Service range of an instance. It must precede the store's creation.
func SaveServiceRange(in *instance.Instance, r CIDRs) error {
	file := serviceRangeFile{Version: serviceRangeVersion, Range: r.IPv4, IPv6: r.IPv6}

	path := serviceRangePath(in)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return statefile.SaveIndented(path, file, 0o600)
}

// HasStore reports whether the instance's API has been started before.
func HasStore(in *instance.Instance) bool {
	_, err := os.Stat(in.Path("etcd"))
	return !errors.Is(err, fs.ErrNotExist)
}
