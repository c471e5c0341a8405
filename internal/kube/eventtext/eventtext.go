// Package eventtext limits the messages of Events. They quote fields of any length, such as the name of an
// image, and no ResourceQuota counts them.
//
// Everything here is a pure function.
package eventtext

import "strings"

// MaxBytes is the longest message. It has room for the 10 KiB of a probe's output.
const MaxBytes = 16 << 10

// Shorten removes the middle of a message of more than MaxBytes. The end often has the cause.
func Shorten(message string) string {
	if len(message) <= MaxBytes {
		return message
	}
	const (
		gap  = "…"
		part = (MaxBytes - len(gap)) / 2
	)
	return strings.ToValidUTF8(message[:part]+gap+message[len(message)-part:], "")
}
