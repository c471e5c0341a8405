package notifier

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// A Recipient is one address, chat, room or phone number of a configured URL. The library reports one result
// for a whole URL, so each recipient gets a URL of its own.
type Recipient struct {
	URL string
	// Name identifies the recipient to an operator, without credentials.
	Name string
	// configured is the URL that lists the recipient.
	configured string
}

// Recipients splits the configured URLs.
func Recipients(urls []string) []Recipient {
	var all []Recipient
	for i, configured := range urls {
		parts := split(configured)
		if len(parts) < 2 {
			parts = []string{configured}
		}
		for j, part := range parts {
			r := Recipient{URL: part, Name: Name(i, configured), configured: configured}
			if len(parts) > 1 {
				r.Name += fmt.Sprintf(", recipient %d", j+1)
			}
			if !slices.ContainsFunc(all, func(other Recipient) bool { return other.URL == part }) {
				all = append(all, r)
			}
		}
	}
	return all
}

// split returns a URL for each recipient of a service that the library calls once for each.
func split(serviceURL string) []string {
	u, err := url.Parse(serviceURL)
	if err != nil {
		return nil // The check of the URL reports that.
	}
	switch u.Scheme {
	case "smtp":
		return splitQuery(u, "to", "toaddresses")
	case "telegram":
		return splitQuery(u, "chats", "channels")
	case "matrix":
		return splitQuery(u, "rooms", "room")
	case "ifttt":
		return splitQuery(u, "events")
	case "twilio", "pushbullet":
		return splitPath(u)
	default:
		return nil
	}
}

// splitQuery splits the list in the parameter that has one of the keys. The library ignores their case.
func splitQuery(u *url.URL, keys ...string) (urls []string) {
	query := u.Query()
	var recipients []string
	for key, values := range query {
		if slices.Contains(keys, strings.ToLower(key)) {
			recipients = append(recipients, strings.Split(values[0], ",")...)
			query.Del(key)
		}
	}
	for _, recipient := range recipients {
		if recipient = strings.TrimSpace(recipient); recipient != "" {
			query.Set(keys[0], recipient)
			u.RawQuery = query.Encode()
			urls = append(urls, u.String())
		}
	}
	return urls
}

func splitPath(u *url.URL) (urls []string) {
	path := u.Path
	if u.Fragment != "" { // A channel of Pushbullet begins with "#".
		path += "/#" + u.Fragment
	}
	for recipient := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		u.Path, u.Fragment = "/"+recipient, ""
		urls = append(urls, u.String())
	}
	return urls
}
