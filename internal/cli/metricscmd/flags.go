package metricscmd

import (
	"net"
	"time"

	"github.com/spf13/pflag"
	cliflag "k8s.io/component-base/cli/flag"

	"github.com/holdfast-dev/holdfast/internal/metricsserver"
)

// flags is the command line. Values that need no conversion are bound directly to cfg.
type flags struct {
	cfg metricsserver.Config

	kubeconfig, authenticationKubeconfig, authorizationKubeconfig string

	nodeSelector, nodeFieldSelector string
	addressTypes                    []string

	bindAddress   net.IP
	securePort    int
	tlsMinVersion string
	cipherSuites  []string
	curves        []int32

	version, contentionProfiling bool
	logFormat                    string
	verbosity                    uint32
}

func (f *flags) addTo(fs *pflag.FlagSet) {
	fs.SetNormalizeFunc(cliflag.WordSepNormalizeFunc)
	fs.BoolVar(&f.version, "version", false, "print the version and exit")
	fs.StringVar(&f.kubeconfig, "kubeconfig", "", "kubeconfig of the cluster, whose credentials are also used for kubelets (default the pod's service account)")
	fs.StringVar(&f.logFormat, "logging-format", "text", "format of the log: text or json")
	fs.Uint32VarP(&f.verbosity, "v", "v", 0, "log verbosity; 4 or more adds debug messages")
	f.addCollection(fs)
	f.addKubelets(fs)
	f.addServing(fs)
	f.addAccess(fs)
	addInert(fs)
}

func (f *flags) addCollection(fs *pflag.FlagSet) {
	c := &f.cfg
	fs.DurationVar(&c.Resolution, "metric-resolution", time.Minute, "period in which every node is scraped; at least 10s")
	fs.DurationVar(&c.MaxAge, "metric-max-age", 0, "how long the last samples of a node that fails are served (default three periods)")
	fs.DurationVar(&c.VolumeResolution, "volume-metric-resolution", time.Minute, "period in which volumes and ephemeral storage are collected, from upstream kubelets only while a client reads them; 0 turns that off")
	fs.BoolVar(&c.EphemeralStorage, "ephemeral-storage-usage", false, "add ephemeral-storage to the usage of nodes and containers in metrics.k8s.io")
	fs.BoolVar(&c.History, "history", false, "keep the last hour of usage for metrics.holdfast.dev, in 1 to 3 KB a container")
	fs.BoolVar(&c.PodMetadataOnly, "pod-metadata-only", false, "watch only the metadata of pods until a request needs more, and trust the kubelets about which pods they run, as upstream does")
	fs.StringVarP(&f.nodeSelector, "node-selector", "l", "", "scrape only the nodes that match this label selector")
	fs.StringVar(&f.nodeFieldSelector, "node-field-selector", "", "scrape only the nodes that match this selector of metadata.name and spec.unschedulable")
	fs.StringSliceVar(&c.Nodes.SkipTaints, "skip-node-taints", nil, "do not scrape nodes that have a taint with one of these keys")
}

func (f *flags) addKubelets(fs *pflag.FlagSet) {
	k := &f.cfg.Kubelets
	fs.IntVar(&k.Port, "kubelet-port", 10250, "port of the kubelets")
	fs.BoolVar(&k.UseNodeStatusPort, "kubelet-use-node-status-port", false, "prefer the port in each node's status to --kubelet-port")
	fs.StringSliceVar(&f.addressTypes, "kubelet-preferred-address-types", addressTypes(), "order in which a node's addresses are tried")
	fs.DurationVar(&f.cfg.Timeout, "kubelet-request-timeout", 10*time.Second, "time limit of one request to a kubelet; at most nine tenths of --metric-resolution")
	fs.BoolVar(&k.InsecureTLS, "kubelet-insecure-tls", false, "do not verify the certificates of kubelets; see --kubelet-pin-dir first")
	fs.StringVar(&k.CAFile, "kubelet-certificate-authority", "", "CA bundle that verifies kubelets, re-read when it changes (default the cluster's)")
	fs.StringVar(&k.CertFile, "kubelet-client-certificate", "", "client certificate to present to kubelets in place of the token")
	fs.StringVar(&k.KeyFile, "kubelet-client-key", "", "key of --kubelet-client-certificate")
	fs.BoolVar(&k.NoTokenFallback, "kubelet-never-send-token", false, "withhold the token even from a kubelet that rejects --kubelet-client-certificate")
	fs.BoolVar(&k.PlainHTTP, "deprecated-kubelet-completely-insecure", false, "scrape over plain HTTP, without credentials")
	fs.StringVar(&k.PinDir, "kubelet-pin-dir", "", "trust a kubelet that no CA vouches for on first use, and remember its key in this directory")
	fs.Int64Var(&k.MaxBodyBytes, "kubelet-max-response-bytes", 16<<20, "size limit of a kubelet's response, after decompression")
	fs.BoolVar(&k.Gzip, "kubelet-compression", true, "request gzip from kubelets that respond with text: a tenth of the traffic, for more CPU at both ends")
	fs.StringVar(&k.LocalNode, "kubelet-local-node", "", "name of a node that is also tried on loopback, for a server on its host's network")
}

func (f *flags) addServing(fs *pflag.FlagSet) {
	s := &f.cfg.Serving
	fs.IPVar(&f.bindAddress, "bind-address", net.IPv4zero, "address to listen on; 0.0.0.0 and :: mean all, of both families")
	fs.IntVar(&f.securePort, "secure-port", 443, "port to serve HTTPS on; 0 serves nothing")
	fs.BoolVar(&s.SharePort, "permit-port-sharing", false, "listen with SO_REUSEPORT")
	fs.BoolVar(&s.ShareAddress, "permit-address-sharing", false, "listen with SO_REUSEADDR")
	fs.StringVar(&s.Certificates.Dir, "cert-dir", "apiserver.local.config/certificates", "directory of the self-signed certificate that is generated if there is no --tls-cert-file")
	fs.StringVar(&s.Certificates.CertFile, "tls-cert-file", "", "serving certificate with its chain, re-read when it changes")
	fs.StringVar(&s.Certificates.KeyFile, "tls-private-key-file", "", "key of --tls-cert-file")
	fs.Var(cliflag.NewNamedCertKeyArray(&s.Certificates.SNI), "tls-sni-cert-key", "CERT,KEY or CERT,KEY:NAME,...: a certificate for certain server names; may be repeated")
	fs.StringVar(&f.tlsMinVersion, "tls-min-version", "", "oldest version of TLS to serve (default VersionTLS12)")
	fs.StringSliceVar(&f.cipherSuites, "tls-cipher-suites", nil, "cipher suites of TLS 1.2, by their names in Go (default Go's)")
	fs.Int32SliceVar(&f.curves, "tls-curve-preferences", nil, "key exchanges, by their numbers in Go's crypto/tls; none means Go's")
	fs.BoolVar(&s.DisableHTTP2, "disable-http2-serving", false, "serve HTTP/1.1 only")
	fs.IntVar(&s.MaxStreams, "http2-max-streams-per-connection", 0, "limit of requests on one HTTP/2 connection (default 100)")
	fs.IntVar(&s.MaxInFlight, "max-requests-inflight", 400, "limit of requests served at the same time; 0 means none")
	fs.DurationVar(&s.RequestTimeout, "request-timeout", time.Minute, "time limit of a request")
	fs.DurationVar(&s.ShutdownDelay, "shutdown-delay-duration", 0, "how long to keep serving after SIGTERM, with /readyz failing")
	fs.BoolVar(&s.ShutdownRetryAfter, "shutdown-send-retry-after", false, "while requests drain, reject new ones with status 429 rather than close the port")
	fs.BoolVar(&s.Profiling, "profiling", true, "serve /debug/pprof to authorized users")
	fs.BoolVar(&f.contentionProfiling, "contention-profiling", false, "collect the block profile too")
	fs.StringVar(&s.DebugSocket, "debug-socket-path", "", "Unix socket that serves /debug/pprof without credentials")
}

func (f *flags) addAccess(fs *pflag.FlagSet) {
	c := &f.cfg
	proxy := &f.cfg.Trust.FrontProxy
	fs.StringVar(&f.authenticationKubeconfig, "authentication-kubeconfig", "", "kubeconfig for TokenReviews (default the pod's service account, else --kubeconfig)")
	fs.BoolVar(&c.SkipLookup, "authentication-skip-lookup", false, "do not read client and front proxy CAs from the ConfigMap kube-system/extension-apiserver-authentication")
	fs.BoolVar(&c.TolerateLookupFailure, "authentication-tolerate-lookup-failure", false, "become ready even if that ConfigMap cannot be read")
	fs.DurationVar(&c.Policy.TokenTTL, "authentication-token-webhook-cache-ttl", 10*time.Second, "how long a TokenReview is cached")
	fs.StringVar(&c.Trust.ClientCAFile, "client-ca-file", "", "CA bundle that verifies client certificates (default the cluster's)")
	fs.StringVar(&c.Trust.FrontProxyCAFile, "requestheader-client-ca-file", "", "CA bundle that verifies the front proxy; without it, the cluster's settings replace all --requestheader flags")
	fs.StringSliceVar(&proxy.AllowedNames, "requestheader-allowed-names", nil, "common names that the front proxy's certificate may have (default any)")
	fs.StringSliceVar(&proxy.UsernameHeaders, "requestheader-username-headers", []string{"x-remote-user"}, "headers in which the front proxy names the user")
	fs.StringSliceVar(&proxy.UIDHeaders, "requestheader-uid-headers", nil, "headers in which the front proxy gives the user's UID")
	fs.StringSliceVar(&proxy.GroupHeaders, "requestheader-group-headers", []string{"x-remote-group"}, "headers in which the front proxy names the user's groups")
	fs.StringSliceVar(&proxy.ExtraHeaderPrefixes, "requestheader-extra-headers-prefix", []string{"x-remote-extra-"}, "prefixes of the headers with the user's extra attributes")
	fs.StringVar(&f.authorizationKubeconfig, "authorization-kubeconfig", "", "kubeconfig for SubjectAccessReviews (default the pod's service account, else --kubeconfig)")
	fs.StringSliceVar(&c.Policy.AlwaysAllowPaths, "authorization-always-allow-paths", []string{"/healthz", "/readyz", "/livez"}, "paths that need no authorization; the health probes are always included")
	fs.DurationVar(&c.Policy.AllowTTL, "authorization-webhook-cache-authorized-ttl", 10*time.Second, "how long a permission is cached")
	fs.DurationVar(&c.Policy.DenyTTL, "authorization-webhook-cache-unauthorized-ttl", 10*time.Second, "how long a denial is cached")
}
