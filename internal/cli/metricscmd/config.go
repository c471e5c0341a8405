package metricscmd

import (
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	cliflag "k8s.io/component-base/cli/flag"

	"github.com/holdfast-dev/holdfast/internal/metricsserver"
)

// minResolution is upstream's minimum: kubelets do not refresh their samples more often.
const minResolution = 10 * time.Second

// addressTypes returns all node address types, in upstream's order.
func addressTypes() []string {
	return []string{"Hostname", "InternalDNS", "InternalIP", "ExternalDNS", "ExternalIP"}
}

// problems collects the errors of a command line.
type problems []error

// addIf adds an error with the formatted message if invalid is true.
func (p *problems) addIf(invalid bool, format string, args ...any) {
	if invalid {
		*p = append(*p, fmt.Errorf(format, args...))
	}
}

// addError adds err, prefixed with the flag's name, unless err is nil.
func (p *problems) addError(flag string, err error) { p.addIf(err != nil, "%s: %w", flag, err) }

// config returns the configuration that the flags describe, or all their errors. It reads no file.
func (f *flags) config() (metricsserver.Config, error) {
	var p problems
	p.addIf(f.logFormat != "text" && f.logFormat != "json", "--logging-format %q is unknown: use text or json", f.logFormat)
	f.completeCollection(&p)
	f.completeKubelets(&p)
	f.completeServing(&p)
	f.checkAccess(&p)
	return f.cfg, errors.Join(p...)
}

func (f *flags) completeCollection(p *problems) {
	c := &f.cfg
	p.addIf(c.Resolution < minResolution, "--metric-resolution %v is too short: it must be at least %v", c.Resolution, minResolution)
	p.addIf(c.Timeout <= 0, "--kubelet-request-timeout %v must be positive", c.Timeout)
	p.addIf(c.Resolution*9/10 < c.Timeout, "--kubelet-request-timeout %v is more than nine tenths of --metric-resolution %v: lower the first or raise the second", c.Timeout, c.Resolution)
	p.addIf(c.MaxAge != 0 && c.MaxAge < 2*c.Resolution, "--metric-max-age %v would let samples expire between scrapes: it must be at least twice --metric-resolution", c.MaxAge)
	p.addIf(c.VolumeResolution < 0, "--volume-metric-resolution %v must not be negative", c.VolumeResolution)
	p.addIf(c.History && c.PodMetadataOnly, "--history needs the whole pods that --pod-metadata-only does not watch: omit one of them")
	p.addIf(c.EphemeralStorage && c.VolumeResolution == 0, "--ephemeral-storage-usage needs the collection that --volume-metric-resolution 0 disables: omit one of them")
	var err error
	c.Nodes.Labels, err = labels.Parse(f.nodeSelector)
	p.addError("--node-selector", err)
	c.Nodes.Fields, err = fields.ParseAndTransformSelector(f.nodeFieldSelector, func(field, value string) (string, string, error) {
		if field != "metadata.name" && field != "spec.unschedulable" {
			return "", "", fmt.Errorf("%q is not a known field: use metadata.name or spec.unschedulable", field)
		}
		return field, value, nil
	})
	p.addError("--node-field-selector", err)
}

func (f *flags) completeKubelets(p *problems) {
	k := &f.cfg.Kubelets
	p.addIf(k.Port < 1 || k.Port > math.MaxUint16, "--kubelet-port %d must be between 1 and 65535", k.Port)
	p.addIf(k.MaxBodyBytes <= 0, "--kubelet-max-response-bytes %d must be positive", k.MaxBodyBytes)
	p.addIf((k.CertFile == "") != (k.KeyFile == ""), "--kubelet-client-certificate and --kubelet-client-key go together: give both or neither")
	p.addIf(k.NoTokenFallback && k.CertFile == "", "--kubelet-never-send-token needs --kubelet-client-certificate")
	p.addIf(k.InsecureTLS && k.CAFile != "", "--kubelet-certificate-authority cannot be used with --kubelet-insecure-tls")
	p.addIf(k.InsecureTLS && k.PinDir != "", "--kubelet-pin-dir cannot be used with --kubelet-insecure-tls")
	hasTLSFlags := k.InsecureTLS || k.CAFile != "" || k.CertFile != "" || k.KeyFile != "" || k.PinDir != ""
	p.addIf(k.PlainHTTP && hasTLSFlags,
		"--deprecated-kubelet-completely-insecure disables TLS: omit --kubelet-insecure-tls, --kubelet-certificate-authority, --kubelet-client-* and --kubelet-pin-dir")
	// Upstream accepts any type, and deployments still list types that were removed long ago.
	hasKnownType := slices.ContainsFunc(f.addressTypes, func(t string) bool { return slices.Contains(addressTypes(), t) })
	p.addIf(!hasKnownType,
		"--kubelet-preferred-address-types %q has none of %s", strings.Join(f.addressTypes, ","), strings.Join(addressTypes(), ", "))
	for _, t := range f.addressTypes {
		k.AddressTypes = append(k.AddressTypes, corev1.NodeAddressType(t))
	}
}

func (f *flags) completeServing(p *problems) {
	s := &f.cfg.Serving
	p.addIf(f.securePort < 0 || f.securePort > math.MaxUint16, "--secure-port %d must be between 0 and 65535", f.securePort)
	p.addIf((s.Certificates.CertFile == "") != (s.Certificates.KeyFile == ""), "--tls-cert-file and --tls-private-key-file go together: give both or neither")
	p.addIf(s.MaxInFlight < 0, "--max-requests-inflight %d must not be negative", s.MaxInFlight)
	p.addIf(s.RequestTimeout <= 0, "--request-timeout %v must be positive", s.RequestTimeout)
	p.addIf(s.ShutdownDelay < 0, "--shutdown-delay-duration %v must not be negative", s.ShutdownDelay)
	if f.securePort != 0 {
		s.Address = net.JoinHostPort(f.bindAddress.String(), strconv.Itoa(f.securePort))
	}
	s.TLS = &tls.Config{}
	var err error
	s.TLS.MinVersion, err = cliflag.TLSVersion(f.tlsMinVersion)
	p.addError("--tls-min-version", err)
	s.TLS.CipherSuites, err = cliflag.TLSCipherSuites(f.cipherSuites)
	p.addError("--tls-cipher-suites", err)
	s.TLS.CurvePreferences, err = cliflag.TLSCurvePreferences(f.curves)
	p.addError("--tls-curve-preferences", err)
}

func (f *flags) checkAccess(p *problems) {
	for _, path := range f.cfg.Policy.AlwaysAllowPaths {
		p.addIf(strings.Contains(strings.TrimSuffix(path, "*"), "*"), "--authorization-always-allow-paths %q: only a trailing * is allowed", path)
	}
	proxy := f.cfg.Trust.FrontProxy
	values := slices.Concat(proxy.AllowedNames, proxy.UsernameHeaders, proxy.UIDHeaders, proxy.GroupHeaders, proxy.ExtraHeaderPrefixes)
	p.addIf(slices.ContainsFunc(values, func(w string) bool { return strings.TrimSpace(w) == "" }), "the list of a --requestheader flag has an empty value: remove it")
}
