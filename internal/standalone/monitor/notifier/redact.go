package notifier

import (
	"cmp"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

const minSecretLength = 4

// publicParameters are the parameters of a service's URL whose values are ordinary words.
var publicParameters = []string{
	"action", "auth", "contenttype", "disabletls", "encryption", "messagekey", "method", "parsemode",
	"priority", "scheme", "severity", "status", "template", "title", "titlekey", "type", "usestarttls",
}

var (
	// quotedURL matches a URL in an error, as its scheme, its host and the rest.
	quotedURL = regexp.MustCompile(`([a-z+]+://)(?:[^\s"/]*@)?([^\s"/?]*)[^\s"]*`)
	plainWord = regexp.MustCompile(`^[a-z]+$`)
)

// redact removes from text whatever could be a secret in a URL. Services put tokens into any part of
// a URL, so only the scheme and a host name or address are retained.
func redact(text, serviceURL string) string {
	text = quotedURL.ReplaceAllString(text, "$1$2/***")
	secrets := secretsOf(serviceURL)
	slices.SortFunc(secrets, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	for _, secret := range secrets {
		if plainWord.MatchString(secret) {
			// A path such as /hook must not garble the word "webhook".
			text = regexp.MustCompile(`\b`+secret+`\b`).ReplaceAllString(text, "***")
		} else {
			text = strings.ReplaceAll(text, secret, "***")
		}
	}
	return text
}

// secretsOf returns the parts of a URL that may be secret, both as they are written and decoded.
func secretsOf(serviceURL string) []string {
	split := func(text string) []string {
		return strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune("/:@?&=#,", r) })
	}
	_, rest, _ := strings.Cut(serviceURL, "://")
	address, query, _ := strings.Cut(rest, "?")
	parts := split(address)
	for parameter := range strings.SplitSeq(query, "&") {
		name, value, hasValue := strings.Cut(parameter, "=")
		if !hasValue {
			value = name
		}
		if !slices.Contains(publicParameters, strings.ToLower(name)) {
			parts = append(parts, split(value)...)
		}
	}

	var public []string
	if u, err := url.Parse(serviceURL); err == nil {
		public = append(public, u.Scheme, u.Port())
		if host := u.Hostname(); strings.Contains(host, ".") || host == "localhost" {
			public = append(public, host)
		}
	}

	var secrets []string
	for _, part := range parts {
		if len(part) < minSecretLength || slices.Contains(public, part) {
			continue
		}
		secrets = append(secrets, part)
		if decoded, err := url.QueryUnescape(part); err == nil {
			secrets = append(secrets, decoded)
		}
	}
	return secrets
}
