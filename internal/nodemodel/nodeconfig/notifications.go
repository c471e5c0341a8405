package nodeconfig

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/fielderror"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// Notifications configures how the node notifies its owner of problems. By default it sends nothing.
type Notifications struct {
	// URLs name the services that receive a message when a problem begins or ends, such as
	// ntfy://ntfy.sh/TOPIC.
	URLs []string `json:"urls,omitempty"`
	// ErrorsOnly leaves warnings out.
	ErrorsOnly bool `json:"errorsOnly,omitempty"`
	// HeartbeatURL is an HTTP URL that the node requests regularly.
	HeartbeatURL string `json:"heartbeatURL,omitempty"`
	// HeartbeatInterval is the longest time between two heartbeats. Default 5m; at least 10s.
	HeartbeatInterval *metav1.Duration `json:"heartbeatInterval,omitempty"`
	// HeartbeatState makes the heartbeat a POST with the node's state as JSON.
	HeartbeatState bool `json:"heartbeatState,omitempty"`
	// HeartbeatFailures is the form in which the heartbeat reports that the node has errors: healthchecks
	// or uptime-kuma. Default: it does not.
	HeartbeatFailures FailureForm `json:"heartbeatFailures,omitempty"`
}

const (
	defaultHeartbeatInterval = 5 * time.Minute
	minHeartbeatInterval     = 10 * time.Second
)

// A FailureForm is the kind of request with which a service is notified that the node has failed.
type FailureForm string

// The forms.
const (
	Healthchecks FailureForm = "healthchecks" // the path ends with /fail
	UptimeKuma   FailureForm = "uptime-kuma"  // the query has status=down
)

// HeartbeatIntervalOrDefault returns the longest time between two heartbeats.
func (n Notifications) HeartbeatIntervalOrDefault() time.Duration {
	if n.HeartbeatInterval == nil {
		return defaultHeartbeatInterval
	}
	return n.HeartbeatInterval.Duration
}

// WithoutHeartbeat returns only the settings of messages.
func (n Notifications) WithoutHeartbeat() Notifications {
	return Notifications{URLs: n.URLs, ErrorsOnly: n.ErrorsOnly}
}

// IsSet reports whether anything is to be sent.
func (n Notifications) IsSet() bool { return len(n.URLs) > 0 || n.HeartbeatURL != "" }

// validate returns all errors. They quote no URL, since URLs contain credentials.
func (n Notifications) validate() error {
	var errs []error
	for i, text := range n.URLs {
		u, err := url.Parse(text)
		switch {
		case err != nil || !strings.Contains(text, "://"):
			errs = append(errs, fielderror.Errorf(fmt.Sprintf("notifications.urls[%d]", i), "want a URL such as ntfy://ntfy.sh/TOPIC, with special characters percent-encoded"))
		case u.Scheme == "http" || u.Scheme == "https":
			errs = append(errs, fielderror.Errorf(fmt.Sprintf("notifications.urls[%d]", i), "the scheme must name a service: for a webhook, write generic+%s://", u.Scheme))
		case slices.Contains(n.URLs[:i], text):
			errs = append(errs, fielderror.Errorf(fmt.Sprintf("notifications.urls[%d]", i), "the URL is listed twice"))
		}
	}
	errs = append(errs, n.validateHeartbeat()...)
	if n.ErrorsOnly && len(n.URLs) == 0 {
		errs = append(errs, fielderror.Clausef("notifications.errorsOnly", "has no effect without notifications.urls"))
	}
	return errors.Join(errs...)
}

func (n Notifications) validateHeartbeat() []error {
	if n.HeartbeatURL == "" {
		hasOtherSettings := n.HeartbeatInterval != nil || n.HeartbeatState || n.HeartbeatFailures != ""
		if hasOtherSettings {
			return []error{fielderror.Errorf("notifications", "the other settings of the heartbeat have no effect without heartbeatURL")}
		}
		return nil
	}
	var errs []error
	if !isHeartbeatURL(n.HeartbeatURL) {
		errs = append(errs, fielderror.Errorf("notifications.heartbeatURL", "want an http:// or https:// URL"))
	}
	if interval := n.HeartbeatIntervalOrDefault(); interval < minHeartbeatInterval {
		errs = append(errs, fielderror.Errorf("notifications.heartbeatInterval", "%v is too short: at least %v", interval, minHeartbeatInterval))
	}
	switch n.HeartbeatFailures {
	case "", Healthchecks, UptimeKuma:
	default:
		errs = append(errs, fielderror.Clausef("notifications.heartbeatFailures", "%q: want %s or %s", n.HeartbeatFailures, Healthchecks, UptimeKuma))
	}
	return errs
}

// isHeartbeatURL reports whether text is an HTTP or HTTPS URL with a host.
func isHeartbeatURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Host != ""
}

func (c Config) checkSilences() []error {
	var errs []error
	for i, s := range c.Silences {
		if s.Code == "" {
			errs = append(errs, fielderror.Clausef(fmt.Sprintf("silences[%d].code", i), `%q: want a code that "holdfast status" shows, such as %s`, s.Code, health.ServiceWithoutEndpoints))
		}
		kind := s.Object.Kind
		lacksCapital := kind != "" && !unicode.IsUpper(rune(kind[0]))
		if strings.Contains(kind, "/") || lacksCapital {
			errs = append(errs, fielderror.Clausef(fmt.Sprintf("silences[%d].object", i), `%q: write it as "holdfast status" does, such as "Service default/web"`, s.Object))
		}
		if lacksNamespace(s.Object) {
			example := health.Object{Kind: kind, Namespace: metav1.NamespaceDefault, Name: s.Object.Name}
			errs = append(errs, fielderror.Clausef(fmt.Sprintf("silences[%d].object", i), "%q: want a namespace, as in %q", s.Object, example))
		}
	}
	return errs
}

// lacksNamespace reports whether o names an object of a built-in namespaced kind without its namespace.
// The scope of a custom resource is not known here.
func lacksNamespace(o health.Object) bool {
	namespaced := []string{
		"ConfigMap", "CronJob", "DaemonSet", "Deployment", "HorizontalPodAutoscaler", "Ingress", "Job", "NetworkPolicy",
		"PersistentVolumeClaim", "Pod", "ReplicaSet", "ReplicationController", "Secret", "Service", "StatefulSet",
	}
	hasOnlyName := o.Name != "" && o.Namespace == ""
	return hasOnlyName && slices.Contains(namespaced, o.Kind)
}
