package nodeconfig

import "errors"

// checkDNS returns all errors of the section dns.
func (c Config) checkDNS() error {
	if c.DNS.IsSet() && c.ContainerRuntimeEndpoint != "" {
		return errors.New("dns: a node with an external runtime has no DNS server: remove the section")
	}
	return c.DNS.Check()
}
