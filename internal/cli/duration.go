package cli

import (
	"errors"
	"math"
	"regexp"
	"time"

	"github.com/spf13/pflag"
)

var (
	errDuration = errors.New("want a duration such as 90s, 15m, 1h30m or 2d")
	withDays    = regexp.MustCompile(`^([\d.]+)d(\d.*)?$`)
)

// ParseDuration is [time.ParseDuration], and also accepts a leading number of days, as in "2d" or "1d12h".
func ParseDuration(text string) (time.Duration, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	match := withDays.FindStringSubmatch(text)
	if match == nil {
		return 0, errDuration
	}

	const hoursPerDay = 24
	daysAsHours, errDays := time.ParseDuration(match[1] + "h")
	rest, errRest := time.ParseDuration("0s" + match[2])
	if errDays != nil || errRest != nil || daysAsHours > (math.MaxInt64-rest)/hoursPerDay {
		return 0, errDuration
	}
	return daysAsHours*hoursPerDay + rest, nil
}

// DurationVar defines a flag whose value [ParseDuration] parses.
func DurationVar(flags *pflag.FlagSet, p *time.Duration, name string, value time.Duration, usage string) {
	*p = value
	flags.Var((*durationValue)(p), name, usage)
}

type durationValue time.Duration

func (*durationValue) Type() string { return "duration" }

func (d *durationValue) Set(text string) error {
	parsed, err := ParseDuration(text)
	*d = durationValue(parsed)
	return err
}

func (d *durationValue) String() string {
	if *d == 0 {
		return "" // the help then shows no default
	}
	return time.Duration(*d).String()
}
