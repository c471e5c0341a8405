package main

import "strings"

// A message has a title of one line, and a text whose last lines matter most.
type message struct{ title, text string }

const omission = "…"

// fit returns the message within the limits of a service. If the service has no titles, the title
// becomes the first line of the text.
func (m message) fit(p profile) message {
	if p.maxTitle > 0 {
		return message{title: cutEnd(m.title, p.maxTitle), text: dropFirstLines(m.text, p.maxText)}
	}
	heading := cutEnd(m.title, defaultMaxTitle) + "\n"
	return message{text: heading + dropFirstLines(m.text, p.maxText-len(heading))}
}

// dropFirstLines shortens a text to limit bytes.
func dropFirstLines(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	const mark = omission + "\n"
	for len(mark)+len(text) > limit {
		_, rest, found := strings.Cut(text, "\n")
		if !found {
			return cutEnd(text, limit)
		}
		text = rest
	}
	return mark + text
}

// cutEnd shortens a line to limit bytes.
func cutEnd(line string, limit int) string {
	if len(line) <= limit {
		return line
	}
	return strings.ToValidUTF8(line[:limit-len(omission)], "") + omission
}
