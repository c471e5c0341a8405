package v1alpha1

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// This file describes how scraping a node went: when, how long, how much, and
// for a failure the reason and the remedy. The metrics server serves these types as JSON,
// and `holdfast metrics status` prints them.

// A State sums up a node in one word.
type ScrapeState string

// The states of a node.
const (
	Pending ScrapeState = "Pending" // not scraped yet
	OK      ScrapeState = "OK"      // the last scrape succeeded
	Waiting ScrapeState = "Waiting" // it failed, as is to be expected of a node that is new or not ready
	Failing ScrapeState = "Failing" // it failed
	Skipped ScrapeState = "Skipped" // the node is not scraped, on purpose
)

// A Node is the status of one node. The Failures that it points to are immutable.
type ScrapeStatus struct {
	Name  string      `json:"name"`
	State ScrapeState `json:"state"`
	// Replica names the other replica that scraped the node; it is empty if this one did.
	Replica string `json:"replica,omitempty"`
	// URL is what answered last, and Trust why it was believed.
	URL   string `json:"url,omitempty"`
	Trust Trust  `json:"trust,omitempty"`

	LastScrape  time.Time       `json:"lastScrape,omitzero"`
	Duration    metav1.Duration `json:"duration"`             // of the last scrape
	LastSuccess time.Time       `json:"lastSuccess,omitzero"` // gives the age of the samples
	Points      int             `json:"points"`               // the node and its containers, if their usage is served
	Failures    int             `json:"failures,omitempty"`   // consecutive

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
	ByPin      Trust = "Pin"      // has the key that the node had on first use
	Insecure   Trust = "Insecure" // not verified
)

// A Failure is an error with a remedy.
type Failure struct {
	Reason  Reason `json:"reason"`
	Message string `json:"message"`
	Remedy  string `json:"remedy,omitempty"`
}

func (f *Failure) Error() string {
	if f.Remedy == "" {
		return f.Message
	}
	return f.Message + "; " + f.Remedy
}

// A Reason is the kind of a Failure. It appears in events and as a metric label.
type Reason string

// The reasons. docs/runbook.md explains each.
const (
	Excluded           Reason = "Excluded"
	NoAddress          Reason = "NoAddress"
	NameUnresolved     Reason = "NameUnresolved"
	ConnectionRefused  Reason = "ConnectionRefused"
	Unreachable        Reason = "Unreachable"
	Timeout            Reason = "Timeout"
	HandshakeFailed    Reason = "HandshakeFailed"
	UnknownCA          Reason = "UnknownCA"
	NameMismatch       Reason = "NameMismatch"
	CertificateInvalid Reason = "CertificateInvalid"
	PinMismatch        Reason = "PinMismatch"
	PinUnavailable     Reason = "PinUnavailable"
	Unauthorized       Reason = "Unauthorized"
	Forbidden          Reason = "Forbidden"
	NotFound           Reason = "NotFound"
	Redirected         Reason = "Redirected"
	KubeletError       Reason = "KubeletError"
	BodyTooLarge       Reason = "BodyTooLarge"
	EmptyBody          Reason = "EmptyBody"
	BrokenBody         Reason = "BrokenBody"
	ClockSkew          Reason = "ClockSkew"
)
