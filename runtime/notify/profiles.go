package main

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
)

// A profile describes what the library, Shoutrrr, does not know or check about a notification service.
type profile struct {
	// maxTitle is the length of the longest title, in bytes. If it is 0, the service has no titles.
	maxTitle int
	// maxText is the length of the longest text, in bytes.
	maxText int
	// defaults are parameters of the URL that differ from the library's defaults.
	defaults map[string]string
	// dropped is a parameter of the URL that the library does not get.
	dropped string
	// checkBody finds a failure in a response with the status 200. It may be nil.
	checkBody func([]byte) error
	// hidesFailures means that the library reports a success if a request gets no proper response.
	hidesFailures bool

	// notHTTP means that the service has another protocol, such as SMTP.
	notHTTP bool
	// direct means that the service is reached without the environment's proxy, as with the library's own
	// client. Such a service is usually on the local network.
	direct bool
	// insecureKey is the parameter of the URL that turns the verification of certificates off.
	insecureKey string
}

// These limits apply to a service that documents no limits, or only limits that no message reaches.
const (
	defaultMaxTitle = 200
	defaultMaxText  = 3500
)

// mqtt is the profile of both MQTT schemes. It sets the quality of service to 1, because with 0 a broker
// would acknowledge nothing. A broker disconnects a client when another has the same ID, and must accept IDs
// of 23 letters and digits.
var mqtt = profile{maxText: defaultMaxText, notHTTP: true, defaults: map[string]string{"qos": "1", "clientid": "holdfast" + rand.Text()[:15]}}

// telegram is sent plain text. The library escapes a text, and shows its title, only without a parse mode.
var telegram = profile{
	maxTitle: defaultMaxTitle, maxText: defaultMaxText, hidesFailures: true,
	dropped: "parsemode",
}

// profiles has each of the library's services, except "logger", which sends nothing.
var profiles = map[string]profile{
	"bark":       {maxTitle: defaultMaxTitle, maxText: 3000},                                                  // Apple's limit is 4 KiB with all fields
	"discord":    {maxTitle: defaultMaxTitle, maxText: 2000, defaults: map[string]string{"splitlines": "no"}}, // the library garbles more than ten separate lines
	"generic":    {maxTitle: defaultMaxTitle, maxText: defaultMaxText},
	"googlechat": {maxText: defaultMaxText},
	"gotify":     {maxTitle: defaultMaxTitle, maxText: defaultMaxText, direct: true, insecureKey: "insecureskipverify", defaults: map[string]string{"priority": "8"}},
	"hangouts":   {maxText: defaultMaxText},
	"ifttt":      {maxText: defaultMaxText},
	"join":       {maxTitle: defaultMaxTitle, maxText: 1000, checkBody: checkJoin}, // the text is part of the URL
	"lark":       {maxTitle: defaultMaxTitle, maxText: defaultMaxText},
	"matrix":     {maxTitle: defaultMaxTitle, maxText: defaultMaxText},
	"mattermost": {maxText: defaultMaxText, direct: true},
	"mqtt":       mqtt,
	"mqtts":      mqtt,
	"notifiarr":  {maxTitle: defaultMaxTitle, maxText: 2000},
	"ntfy":       {maxTitle: defaultMaxTitle, maxText: defaultMaxText, direct: true, insecureKey: "disabletlsverification"},
	"opsgenie":   {maxTitle: 130, maxText: defaultMaxText},
	"pagerduty":  {maxText: 1024},
	"pushbullet": {maxTitle: defaultMaxTitle, maxText: defaultMaxText},
	"pushover":   {maxTitle: defaultMaxTitle, maxText: 1024},
	"rocketchat": {maxText: defaultMaxText},
	"signal":     {maxText: 2000},
	"slack":      {maxTitle: defaultMaxTitle, maxText: 3000},
	"smtp":       {maxTitle: defaultMaxTitle, maxText: defaultMaxText, notHTTP: true},
	"teams":      {maxTitle: defaultMaxTitle, maxText: defaultMaxText},
	"telegram":   telegram,
	"twilio":     {maxTitle: defaultMaxTitle, maxText: 1600 - defaultMaxTitle - 2}, // the title and the text share one SMS
	"wecom":      {maxText: 2048},
	"zulip":      {maxTitle: 60, maxText: defaultMaxText},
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
