package credentialprovider

import (
	"fmt"
	"net"
	"net/url"
	"path"
	"strings"
)

// parsePattern parses an image pattern or an image name, which have the same syntax.
func parsePattern(pattern string) (*url.URL, error) {
	u, err := url.Parse("https://" + pattern)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%q is not an image pattern, such as *.registry.example or registry.example:5000/team", pattern)
	case strings.Contains(pattern, "://"):
		return nil, fmt.Errorf("%q: must not have a scheme", pattern)
	case u.Host == "":
		return nil, fmt.Errorf("%q names no registry", pattern)
	}
	for _, part := range hostParts(u.Host) {
		if _, err := path.Match(part, ""); err != nil {
			return nil, fmt.Errorf("%q: %q: %w", pattern, part, err)
		}
	}
	return u, nil
}

// Matches reports whether pattern matches image by upstream's rules: the hosts have the same number
// of labels and each matches the pattern's glob, the ports are equal, and the pattern's path is a
// prefix of the image's.
func Matches(pattern, image string) bool {
	patternURL, err := parsePattern(pattern)
	if err != nil {
		return false
	}
	imageURL, err := parsePattern(image)
	if err != nil {
		return false
	}
	want := hostParts(patternURL.Host)
	got := hostParts(imageURL.Host)
	if patternURL.Port() != imageURL.Port() || len(want) != len(got) || !strings.HasPrefix(imageURL.Path, patternURL.Path) {
		return false
	}
	for n := range want {
		if ok, err := path.Match(want[n], got[n]); err != nil || !ok {
			return false
		}
	}
	return true
}

// hostParts returns the labels of a host name, without the port.
func hostParts(host string) []string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	return strings.Split(host, ".")
}
