package nodeconfig

import (
	"net"
	"net/url"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig/gitconfig"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/registries"
)

// A Server is a socket that a setting names, and to which the node or its clients connect.
type Server struct {
	// Setting is the key of that setting.
	Setting string
	// Protocol is tcp or udp, and Host is a name or an address.
	Protocol, Host string
	Port           uint16
}

// defaultPorts has the ports of the schemes that do not use HTTP or HTTPS.
var defaultPorts = map[string][]uint16{
	"http": {80}, "https": {443}, "ssh": {22}, "sftp": {22}, "smtp": {25}, "socks5": {1080}, "socks5h": {1080}, "dns": {53},
}

// Servers returns the servers in the settings, and the proxies in env. It reads the files that list registries.
func (c Config) Servers(env []string) []Server {
	var all []Server
	add := func(setting string, addresses ...string) {
		for _, address := range addresses {
			all = append(all, serversAt(setting, address)...)
		}
	}

	add("manifestURL.url", c.ManifestURL.URL)
	if e, err := gitconfig.ParseURL(c.ManifestRepository.URL); err == nil {
		add("manifestRepository.url", e.Scheme+"://"+e.Host)
	}
	add("manifestRepository.proxy", c.ManifestRepository.Proxy)
	add("images", c.Images.Servers()...)
	for _, variable := range registries.ProxyOf(env) {
		if name, value, _ := strings.Cut(variable, "="); !strings.EqualFold(name, "NO_PROXY") {
			add(name, value)
		}
	}
	add("backups.repository", backupServer(c.Backups.Repository))
	add("notifications.urls", c.Notifications.URLs...)
	add("notifications.heartbeatURL", c.Notifications.HeartbeatURL)

	for _, resolvers := range c.DNS.ForwardZones {
		for _, resolver := range resolvers {
			if _, _, err := net.SplitHostPort(resolver); err != nil {
				resolver = net.JoinHostPort(resolver, "")
			}
			for _, s := range serversAt("dns.forwardZones", "dns://"+resolver) {
				all = append(all, s, Server{s.Setting, "udp", s.Host, s.Port})
			}
		}
	}
	if c.APIPort != nil && *c.APIPort != 0 {
		for _, address := range c.BindAddress {
			add("bindAddress", net.JoinHostPort(address, strconv.Itoa(*c.APIPort)))
		}
	}
	return all
}

// serversAt returns the TCP servers that a URL, or a host with an optional port and path, can stand for.
func serversAt(setting, address string) []Server {
	if !strings.Contains(address, "://") {
		address = "//" + address
	}
	u, err := url.Parse(address)
	if err != nil || u.Hostname() == "" {
		return nil
	}

	// Registries and most notification services use HTTPS, but can be told to use HTTP.
	ports, isKnown := defaultPorts[u.Scheme]
	if !isKnown {
		ports = []uint16{443, 80}
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); err == nil {
		ports = []uint16{uint16(port)}
	}

	var all []Server
	for _, port := range ports {
		all = append(all, Server{setting, "tcp", u.Hostname(), port})
	}
	return all
}

// backupServer returns the address in a repository of restic, or "" if the repository names no server.
func backupServer(repository string) string {
	backend, location, _ := strings.Cut(repository, ":")
	switch {
	case backend == "rest", backend == "s3":
		return location
	case backend == "sftp" && strings.HasPrefix(location, "//"):
		return repository
	case backend == "sftp":
		host, _, _ := strings.Cut(location, ":") // The form is USER@HOST:PATH.
		return "sftp://" + host
	default:
		return ""
	}
}
