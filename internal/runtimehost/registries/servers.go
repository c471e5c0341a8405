package registries

import (
	"maps"
	"slices"
)

// Servers returns the registries, mirrors and proxies that the settings and their files name, each as a URL or as a
// host with an optional port. It omits those of an unreadable file, which [Config.CheckFiles] reports.
func (c Config) Servers() []string {
	access, _ := c.Access()
	all := slices.Sorted(maps.Keys(access.logins))
	for _, m := range access.mirrors {
		all = append(all, m.Registry)
		for _, e := range m.Endpoints {
			all = append(all, e.URL)
		}
	}

	// The password file of a credential may appear later, so its registry counts without it.
	for _, credential := range c.Credentials {
		all = append(all, credential.Registry)
	}
	if c.DockerConfigFile != "" {
		_, logins, _ := readDockerConfig(c.DockerConfigFile)
		all = append(all, slices.Sorted(maps.Keys(logins))...)
	}
	return append(all, c.Proxy.HTTPProxy, c.Proxy.HTTPSProxy)
}
