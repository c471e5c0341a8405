package podvolumes

import "strings"

// Join is like errors.Join, but formats the errors on one line, for events and conditions.
func Join(errs ...error) error {
	var list joined
	for _, err := range errs {
		if err != nil {
			list = append(list, err)
		}
	}
	if len(list) == 0 {
		return nil
	}
	return list
}

type joined []error

func (j joined) Error() string {
	parts := make([]string, 0, len(j))
	for _, err := range j {
		parts = append(parts, err.Error())
	}
	return strings.Join(parts, "; ")
}

func (j joined) Unwrap() []error { return j }
