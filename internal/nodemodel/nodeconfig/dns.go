package nodeconfig

import "github.com/holdfast-dev/holdfast/internal/lib/fielderror"

// checkDNS returns all errors of the section dns.
func (c Config) checkDNS() error {
	if c.DNS.IsSet() && c.ContainerRuntimeEndpoint != "" {
		return fielderror.Errorf("dns", "a node with an external runtime has no DNS server: remove the section")
	}
	return c.DNS.Check()
}
