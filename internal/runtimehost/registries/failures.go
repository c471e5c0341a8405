package registries

import (
	"cmp"
	"io"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/distribution/reference"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/pullerror"
)

// endpointFailures collects why each endpoint failed during a pull. containerd returns only one of the
// errors, often without its endpoint, and logs the others.
type endpointFailures struct {
	logFile string
	image   reference.Named

	offset int64             // the log's size before the current attempt
	hosts  []string          // in the order of their first failure
	causes map[string]string // by host
}

// begin records the size of the log before an attempt, so that collect reads only newer lines.
func (f *endpointFailures) begin() {
	if info, err := os.Stat(f.logFile); err == nil {
		f.offset = info.Size()
	}
}

// collect is called after a failed attempt, with the host that its credentials were for. If the log is
// unreadable, the error of the pull only lacks the details.
func (f *endpointFailures) collect(authenticatedHost string) {
	log, err := os.Open(f.logFile)
	if err != nil {
		return
	}
	defer log.Close()
	data, _ := io.ReadAll(io.NewSectionReader(log, f.offset, 1<<20))
	if f.causes == nil {
		f.causes = map[string]string{}
	}

	for line := range strings.Lines(string(data)) {
		host, cause := parseFailure(line, f.image)
		if host == "" {
			continue
		}
		if _, known := f.causes[host]; !known {
			f.hosts = append(f.hosts, host)
		} else if host != authenticatedHost {
			continue // the failure of an anonymous request says less
		}
		f.causes[host] = cause
	}
}

// addTo returns a gRPC error with the failures appended.
func (f *endpointFailures) addTo(err error) error {
	s := status.Convert(err)
	var endpoints []pullerror.Endpoint
	for _, host := range f.hosts {
		endpoints = append(endpoints, pullerror.Endpoint{Host: host, Cause: f.causes[host]})
	}
	onlyRegistry := len(f.hosts) == 1 && f.hosts[0] == serverOf(reference.Domain(f.image))
	if len(f.hosts) == 0 || onlyRegistry {
		return err // no mirror was involved
	}
	return status.Error(s.Code(), pullerror.WithEndpoints(s.Message(), endpoints))
}

// anonymousMirrorNote returns the remedy for a mirror that has denied access, and for which none of the attempts
// had credentials. It returns "" if there is no such mirror.
func (f *endpointFailures) anonymousMirrorNote(attempts []*runtimeapi.AuthConfig) string {
	for _, host := range f.hosts {
		isForHost := func(auth *runtimeapi.AuthConfig) bool { return Endpoint{URL: auth.GetServerAddress()}.host() == host }
		isMirror := !sameHost(host, reference.Domain(f.image))
		if isMirror && pullerror.IsDenial(f.causes[host]) && !slices.ContainsFunc(attempts, isForHost) {
			return pullerror.AnonymousMirrorNote(host)
		}
	}
	return ""
}

var (
	logField = regexp.MustCompile(`(\w+)=("(?:\\.|[^"\\])*"|\S*)`)
	// verbiage matches the parts of an error that are omitted. They include the words by which the kubelet
	// recognizes an unreachable registry, which a mirror's failure must not suggest.
	verbiage = regexp.MustCompile(`failed to do request: \w+ "[^"]*": |dial tcp( \S+)?: |^pull access denied[^:]*: `)
)

// parseFailure returns the host and the cause if a line of containerd's log reports that an endpoint
// could not resolve image.
func parseFailure(line string, image reference.Named) (host, cause string) {
	fields := map[string]string{}
	for _, match := range logField.FindAllStringSubmatch(line, -1) {
		value, err := strconv.Unquote(match[2])
		if err != nil {
			value = match[2]
		}
		fields[match[1]] = value
	}
	message, response, _ := strings.Cut(fields["msg"], " after status: ")
	isFailure := message == "trying next host" || message == "fetch failed"
	if !isFailure || !isManifestOf(image, fields["url"]) {
		return "", ""
	}
	return fields["host"], cmp.Or(response, verbiage.ReplaceAllString(fields["error"], ""))
}

// isManifestOf reports whether containerd requests a URL to resolve image. The log also has the lines of concurrent
// pulls, perhaps of the same path from a limited user's registry, whose text must not count for this pull.
func isManifestOf(image reference.Named, rawURL string) bool {
	u, err := url.Parse(rawURL)
	if err != nil {
		return false
	}
	var version string
	switch image := image.(type) {
	case reference.Digested:
		version = image.Digest().String()
	case reference.Tagged:
		version = image.Tag()
	}
	// Only a request to a mirror has this parameter, and only the owner chooses mirrors. Its value, the registry, is
	// redacted in the log.
	isMirror := u.Query().Has("ns")
	isRegistry := sameHost(u.Host, reference.Domain(image))
	return (isMirror || isRegistry) && strings.HasSuffix(u.Path, "/"+reference.Path(image)+"/manifests/"+version)
}

// withRemedy adds the setting that corrects the error of a pull, if there is one.
func withRemedy(err error, registry string) error {
	s := status.Convert(err)
	switch {
	case strings.HasSuffix(s.Message(), "HTTP response to HTTPS client") && strings.Contains(s.Message(), "https://"+registry+"/"):
		return status.Errorf(s.Code(), `%s; to allow plain HTTP, add {registry: %q, endpoints: [{url: %q}]} to images.mirrors in the node's configuration`,
			s.Message(), registry, "http://"+registry)
	case strings.Contains(s.Message(), "certificate signed by unknown authority"):
		return status.Errorf(s.Code(), "%s; to trust a private CA, set the endpoint's caFile under images.mirrors in the node's configuration", s.Message())
	default:
		return err
	}
}
