package observed

import "net/netip"

// PodIPs returns the addresses by which a pod is known, in its status, its environment, its hooks and its probes.
// As upstream, these are its first address of the family of hostIP, the node's primary address, and then its first
// address of the other family. The runtime's own order may differ. Without a hostIP, IPv4 comes first.
func (s *Status) PodIPs(hostIP string) []string {
	if s == nil {
		return nil
	}
	host, _ := netip.ParseAddr(hostIP)
	primaryIs6 := host.Unmap().Is6()

	var ips []string
	for _, want6 := range []bool{primaryIs6, !primaryIs6} {
		for _, ip := range s.IPs {
			if addr, err := netip.ParseAddr(ip); err == nil && addr.Unmap().Is6() == want6 {
				ips = append(ips, addr.String())
				break
			}
		}
	}
	return ips
}
