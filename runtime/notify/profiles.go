package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
)

// A profile describes what the library does not know or check about a service.
type profile struct {
	// maxTitle is the length of the longest title, in bytes. If it is 0, the service has no titles.
	maxTitle int
	// maxText is the length of the longest text, in bytes.
	maxText int
	// defaults are parameters of the URL that differ from the library's defaults.
	defaults map[string]string
	// checkBody finds a failure in a response with the status 200. It may be nil.
	checkBody func([]byte) error
	// hidesFailures means that the library reports a success if a request gets no proper response.
	hidesFailures bool

	notHTTP bool
	// direct means that the library has never used the environment's proxy for the service, which
	// is usually on the local network.
	direct bool
	// insecureKey is the parameter of the URL that turns the verification of certificates off.
	insecureKey string
}

// These limits apply to a service that documents no limits, or only limits that no message reaches.
const (
	anyTitle = 200
	anyText  = 3500
)

// With a quality of service of 0, a broker would acknowledge nothing.
var mqtt = profile{maxText: anyText, notHTTP: true, defaults: map[string]string{"qos": "1"}}

// profiles has each of the library's services, except "logger", which sends nothing.
var profiles = map[string]profile{
	"bark":       {maxTitle: anyTitle, maxText: 3000}, // Apple's limit is 4 KiB with all fields
	"discord":    {maxTitle: anyTitle, maxText: 2000},
	"generic":    {maxTitle: anyTitle, maxText: anyText},
	"googlechat": {maxText: anyText},
	"gotify":     {maxTitle: anyTitle, maxText: anyText, direct: true, insecureKey: "insecureskipverify"},
	"hangouts":   {maxText: anyText},
	"ifttt":      {maxText: anyText},
	"join":       {maxTitle: anyTitle, maxText: 1000, checkBody: checkJoin}, // the text is part of the URL
	"lark":       {maxTitle: anyTitle, maxText: anyText},
	"matrix":     {maxTitle: anyTitle, maxText: anyText},
	"mattermost": {maxText: anyText, direct: true},
	"mqtt":       mqtt,
	"mqtts":      mqtt,
	"notifiarr":  {maxTitle: anyTitle, maxText: 2000},
	"ntfy":       {maxTitle: anyTitle, maxText: anyText, direct: true, insecureKey: "disabletlsverification"},
	"opsgenie":   {maxTitle: 130, maxText: anyText},
	"pagerduty":  {maxText: 1024},
	"pushbullet": {maxTitle: anyTitle, maxText: anyText},
	"pushover":   {maxTitle: anyTitle, maxText: 1024},
	"rocketchat": {maxText: anyText},
	"signal":     {maxText: 2000},
	"slack":      {maxTitle: anyTitle, maxText: 3000},
	"smtp":       {maxTitle: anyTitle, maxText: anyText, notHTTP: true},
	"teams":      {maxTitle: anyTitle, maxText: anyText},
	"telegram":   {maxTitle: anyTitle, maxText: anyText, hidesFailures: true},
	"twilio":     {maxTitle: anyTitle, maxText: 1600 - anyTitle - 2}, // both are one text message
	"wecom":      {maxText: 2048},
	"zulip":      {maxTitle: 60, maxText: anyText},
}

func serviceNames() string {
	return strings.Join(slices.Sorted(maps.Keys(profiles)), ", ")
}

// checkJoin reads the outcome of a push, for which Join always responds with the status 200.
func checkJoin(body []byte) error {
	var response struct {
		Success      bool   `json:"success"`
		ErrorMessage string `json:"errorMessage"`
	}
	if json.Unmarshal(body, &response) == nil && response.Success {
		return nil
	}
	return errors.New(cmp.Or(response.ErrorMessage, "the response does not report a success"))
}
