package podnet

import (
	"errors"
	"fmt"
	"net/netip"
)

// CheckServiceRange returns an error if r cannot be the Service range of any node.
func CheckServiceRange(r netip.Prefix) error {
	addr := r.Addr()
	switch {
	case !addr.Is4():
		return errors.New("not an IPv4 range such as 10.96.0.0/16")
	case r.Masked() != r:
		return fmt.Errorf("host bits are set: write %s", r.Masked())
	case r.Bits() < 12 || r.Bits() > 28:
		return errors.New("the prefix length must be between 12 and 28")
	case !addr.IsGlobalUnicast() || addr.As4()[0] == 0:
		return errors.New("not a unicast range: choose one within 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16 or 100.64.0.0/10")
	}
	return nil
}
