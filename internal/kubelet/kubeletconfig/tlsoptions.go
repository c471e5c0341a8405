package kubeletconfig

import (
	"crypto/tls"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"

	kubeletconfig "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
)

// TLSSettings contains the KubeletConfiguration fields that select the TLS versions, cipher suites and
// key exchanges of the kubelet's API.
type TLSSettings struct {
	MinVersion       string   // tlsMinVersion; default VersionTLS12
	CipherSuites     []string // tlsCipherSuites: Go's names, for TLS 1.2 and earlier; default: Go's
	CurvePreferences []int32  // tlsCurvePreferences: numeric IDs; default: Go's
}

// TLSSettingsOf returns the TLS settings of a configuration.
func TLSSettingsOf(k *kubeletconfig.KubeletConfiguration) TLSSettings {
	return TLSSettings{MinVersion: k.TLSMinVersion, CipherSuites: k.TLSCipherSuites, CurvePreferences: k.TLSCurvePreferences}
}

var versions = map[string]uint16{
	"VersionTLS10": tls.VersionTLS10,
	"VersionTLS11": tls.VersionTLS11,
	"VersionTLS12": tls.VersionTLS12,
	"VersionTLS13": tls.VersionTLS13,
}

// ParseTLS returns a tls.Config with only these settings. The error lists every problem, each
// as a [fielderror.Error]. notes warns about settings that are valid but discouraged.
func ParseTLS(s TLSSettings) (c *tls.Config, notes []string, err error) {
	c = &tls.Config{MinVersion: tls.VersionTLS12}
	var errs []error
	if s.MinVersion != "" {
		version, known := versions[s.MinVersion]
		if !known {
			errs = append(errs, fielderror.Clausef("tlsMinVersion", "%q is unknown: use one of %s", s.MinVersion, strings.Join(slices.Sorted(maps.Keys(versions)), ", ")))
		}
		c.MinVersion = version
		if known && version < tls.VersionTLS12 {
			notes = append(notes, "tlsMinVersion "+s.MinVersion+" allows an insecure version: every client supports VersionTLS12")
		}
	}

	suites, insecure := cipherSuites()
	var tls13 []string
	for _, name := range s.CipherSuites {
		id, known := suites[name]
		switch {
		case !known && isTLS13(name):
			tls13 = append(tls13, name)
		case !known:
			errs = append(errs, fielderror.Errorf("tlsCipherSuites", "%q is unknown: use one of %s", name, strings.Join(slices.Sorted(maps.Keys(suites)), ", ")))
		default:
			c.CipherSuites = append(c.CipherSuites, id)
		}
		if insecure[name] {
			notes = append(notes, "tlsCipherSuites: "+name+" is not secure")
		}
	}

	switch {
	case c.MinVersion == tls.VersionTLS13 && len(s.CipherSuites) > 0:
		notes = append(notes, "tlsCipherSuites has no effect with tlsMinVersion VersionTLS13: TLS 1.3 suites are not configurable")
	case len(tls13) > 0:
		notes = append(notes, "tlsCipherSuites: listing "+strings.Join(tls13, ", ")+" has no effect: TLS 1.3 suites are not configurable")
		if len(tls13) == len(s.CipherSuites) { // no suite is left for earlier versions
			c.MinVersion = tls.VersionTLS13
		}
	}

	curves, err := curves(s.CurvePreferences)
	c.CurvePreferences = curves
	errs = append(errs, err)
	if err := errors.Join(errs...); err != nil {
		return nil, nil, err
	}
	return c, notes, nil
}

// cipherSuites returns the configurable suites by name, and which of them are insecure.
func cipherSuites() (ids map[string]uint16, insecure map[string]bool) {
	ids = map[string]uint16{
		// Legacy Go names that upstream accepts.
		"TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305":   tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
		"TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305": tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
	}
	insecure = map[string]bool{}
	for _, s := range tls.CipherSuites() {
		if !isTLS13(s.Name) {
			ids[s.Name] = s.ID
		}
	}
	for _, s := range tls.InsecureCipherSuites() {
		ids[s.Name] = s.ID
		insecure[s.Name] = true
	}
	return ids, insecure
}

func isTLS13(name string) bool {
	return slices.ContainsFunc(tls.CipherSuites(), func(s *tls.CipherSuite) bool {
		return s.Name == name && slices.Equal(s.SupportedVersions, []uint16{tls.VersionTLS13})
	})
}

func curves(numbers []int32) (ids []tls.CurveID, err error) {
	var errs []error
	for i, n := range numbers {
		// CurveID.String returns "CurveID(n)" for an ID that has no name.
		known := n > 0 && n <= math.MaxUint16 && !strings.HasPrefix(tls.CurveID(n).String(), "CurveID(")
		switch {
		case !known:
			errs = append(errs, fielderror.Errorf("tlsCurvePreferences", "%d is unknown: use curve IDs from Go's crypto/tls, such as 29 (X25519), 23 (P-256) or 4588 (X25519MLKEM768)", n))
		case slices.Contains(numbers[:i], n):
			errs = append(errs, fielderror.Errorf("tlsCurvePreferences", "%d is listed twice", n))
		default:
			ids = append(ids, tls.CurveID(n))
		}
	}
	return ids, errors.Join(errs...)
}
