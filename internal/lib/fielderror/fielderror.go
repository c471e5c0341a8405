// Package fielderror has the errors of single fields of a configuration. The package that validates a field names
// it as a value, and the package that has read the file adds the field's line.
package fielderror

import (
	"errors"
	"fmt"
)

// An Error is the problem of one field. Its message begins with the field.
type Error struct {
	// Field is a path such as "images.mirrors[0].registry".
	Field string
	// Err is the problem and its remedy, without the field.
	Err error

	separator string
}

func (e *Error) Error() string { return e.Field + e.separator + e.Err.Error() }

func (e *Error) Unwrap() error { return e.Err }

// Errorf returns the error "FIELD: MESSAGE". format is that of [fmt.Errorf].
func Errorf(field, format string, args ...any) error {
	return &Error{Field: field, Err: fmt.Errorf(format, args...), separator: ": "}
}

// Clausef is like [Errorf] for a message that continues the field's name, as in "FIELD has no effect".
func Clausef(field, format string, args ...any) error {
	return &Error{Field: field, Err: fmt.Errorf(format, args...), separator: " "}
}

// Split returns the errors that err joins, or else err itself. err may be nil. An error that is no [Error], or only
// wraps one, gets an empty Field.
func Split(err error) []*Error {
	switch e := err.(type) { //nolint:errorlint // a wrapper has a message of its own, in which the field may be another
	case nil:
		return nil
	case *Error:
		return []*Error{e}
	case interface{ Unwrap() []error }:
		// fmt.Errorf with several %w has this method too.
		if errors.Join(e.Unwrap()...).Error() == err.Error() {
			var all []*Error
			for _, joined := range e.Unwrap() {
				all = append(all, Split(joined)...)
			}
			return all
		}
	}
	return []*Error{{Err: err}}
}

// Within returns the errors of a section's fields with their whole paths. It returns nil if err is nil.
func Within(section string, err error) error {
	var errs []error
	for _, e := range Split(err) {
		if e.Field == "" {
			errs = append(errs, Errorf(section, "%w", e.Err))
		} else {
			errs = append(errs, &Error{Field: section + "." + e.Field, Err: e.Err, separator: e.separator})
		}
	}
	return errors.Join(errs...)
}

// Locate returns err with the place of its field before each error. place returns "" if it knows none.
func Locate(err error, place func(field string) string) error {
	var errs []error
	for _, e := range Split(err) {
		at := ""
		if e.Field != "" {
			at = place(e.Field)
		}
		if at != "" {
			errs = append(errs, fmt.Errorf("%s: %w", at, e))
		} else {
			errs = append(errs, e)
		}
	}
	return errors.Join(errs...)
}
