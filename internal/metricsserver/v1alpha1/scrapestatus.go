package v1alpha1

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A ScrapeState summarizes a node's scrape status.
type ScrapeState string

// The states of a node.
const (
	Pending ScrapeState = "Pending" // not scraped yet
	OK      ScrapeState = "OK"      // the last scrape succeeded
	Waiting ScrapeState = "Waiting" // the last scrape failed, as expected of a node that is new or not ready
	Failing ScrapeState = "Failing" // the last scrape failed
	Skipped ScrapeState = "Skipped" // the node is deliberately not scraped
)

// A ScrapeStatus is the outcome of scraping one node, with the reason and remedy for any failure.
// `holdfast metrics status` prints it. The Failures that it points to are immutable.
type ScrapeStatus struct {
	Name  string      `json:"name"`
	State ScrapeState `json:"state"`
	// URL is the endpoint that last responded, and Trust is how it was verified.
	URL   string `json:"url,omitempty"`
	Trust Trust  `json:"trust,omitempty"`

	LastScrape  time.Time       `json:"lastScrape,omitzero"`
	Duration    metav1.Duration `json:"duration"`             // the duration of the last scrape
	LastSuccess time.Time       `json:"lastSuccess,omitzero"` // gives the age of the samples
	Points      int             `json:"points"`               // the node and its containers, if their usage is served
	Failures    int             `json:"failures,omitempty"`   // the number of consecutive failures

	// Failure is set in the states Waiting, Failing and Skipped.
	Failure *Failure `json:"failure,omitempty"`
	// Warning is a problem that does not stop the scrape, such as clock skew.
	Warning *Failure `json:"warning,omitempty"`
	// DiskFailure is why volumes and ephemeral storage could not be collected.
	DiskFailure *Failure `json:"diskFailure,omitempty"`
}

// Trust is how a kubelet's certificate was verified.
type Trust string

// The ways to verify a kubelet.
const (
	ByAddress  Trust = "Address"  // signed by a known CA for the address dialed
	ByNodeName Trust = "NodeName" // signed by a known CA for the node's name
	ByPin      Trust = "Pin"      // matches the key pinned on first use
	Insecure   Trust = "Insecure" // not verified
)

// A Failure is an error with a remedy.
type Failure struct {
	Reason  Reason           `json:"reason"`
	Message string           `json:"message"`
	Remedy  shellword.Remedy `json:"remedy,omitempty"`
}

func (f *Failure) Error() string {
	if f.Remedy == "" {
		return f.Message
	}
	return f.Message + "; " + string(f.Remedy)
}

// A Reason is the kind of a Failure. It appears in events and as a metric label.
type Reason string

// The reasons. The troubleshooting guide explains each.
const (
	Excluded            Reason = "Excluded"
	NoAddress           Reason = "NoAddress"
	NameUnresolved      Reason = "NameUnresolved"
	ConnectionRefused   Reason = "ConnectionRefused"
	Unreachable         Reason = "Unreachable"
	Timeout             Reason = "Timeout"
	HandshakeFailed     Reason = "HandshakeFailed"
	UnknownCA           Reason = "UnknownCA"
	NameMismatch        Reason = "NameMismatch"
	CertificateInvalid  Reason = "CertificateInvalid"
	PinMismatch         Reason = "PinMismatch"
	PinUnavailable      Reason = "PinUnavailable"
	Unauthorized        Reason = "Unauthorized"
	CertificateRejected Reason = "CertificateRejected"
	Forbidden           Reason = "Forbidden"
	NotFound            Reason = "NotFound"
	Redirected          Reason = "Redirected"
	KubeletError        Reason = "KubeletError"
	BodyTooLarge        Reason = "BodyTooLarge"
	EmptyBody           Reason = "EmptyBody"
	BrokenBody          Reason = "BrokenBody"
	ClockSkew           Reason = "ClockSkew"
	NoContainers        Reason = "NoContainers"
	OverCapacity        Reason = "OverCapacity"
)
