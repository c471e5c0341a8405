package nodeconfig

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/localapi"
	"github.com/holdfast-dev/holdfast/internal/standalone/instance"
	"github.com/holdfast-dev/holdfast/internal/standalone/serviceproxy"
)

// ServiceRange parses ServiceCIDR. It returns the zero Prefix if ServiceCIDR is unset.
func (c Config) ServiceRange() (netip.Prefix, error) {
	if c.ServiceCIDR == "" {
		return netip.Prefix{}, nil
	}
	p, _ := netip.ParsePrefix(c.ServiceCIDR) // CheckRange rejects the zero Prefix
	if err := serviceproxy.CheckRange(p); err != nil {
		return netip.Prefix{}, fmt.Errorf("serviceCIDR %q: %w", c.ServiceCIDR, err)
	}
	return p, nil
}

const serviceRangeVersion = 1

// serviceRangeFile is state/services.json. The cluster IPs in the store come from its range, so it
// is backed up and restored with the store and is not part of the instance's identity.
type serviceRangeFile struct {
	Version int          `json:"version"`
	Range   netip.Prefix `json:"range"`
}

func serviceRangePath(in *instance.Instance) string { return in.Path("state", "services.json") }

// LoadServiceRange returns the Service range of an instance, or the zero Prefix if it has none yet.
// A store without the file has the API's default range.
func LoadServiceRange(in *instance.Instance) (netip.Prefix, error) {
	path := serviceRangePath(in)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if HasStore(in) {
			return netip.MustParsePrefix(localapi.DefaultServiceCIDR), nil
		}
		return netip.Prefix{}, nil
	}
	if err != nil {
		return netip.Prefix{}, err
	}
	var f serviceRangeFile
	err = json.Unmarshal(data, &f)
	if f.Version > serviceRangeVersion {
		return netip.Prefix{}, fmt.Errorf("%s has format %d and this version reads up to %d: %w", path, f.Version, serviceRangeVersion, instance.ErrNewer)
	}
	if err == nil {
		err = serviceproxy.CheckRange(f.Range)
	}
	if err != nil {
		return netip.Prefix{}, fmt.Errorf("%s is damaged: %w (restore it from a backup)", path, err)
	}
	return f.Range, nil
}

// SaveServiceRange records the Service range of an instance. It must precede the store's creation.
func SaveServiceRange(in *instance.Instance, r netip.Prefix) error {
	data, err := json.MarshalIndent(serviceRangeFile{serviceRangeVersion, r}, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(serviceRangePath(in)), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(serviceRangePath(in), append(data, '\n'), 0o600)
}

// HasStore reports whether the instance's API has been started before.
func HasStore(in *instance.Instance) bool {
	_, err := os.Stat(in.Path("etcd"))
	return !errors.Is(err, fs.ErrNotExist)
}
