package metricscmd

import "github.com/spf13/pflag"

// inertUsage marks the flags that upstream inherits from k8s.io/apiserver and that do nothing
// here. docs/compatibility.md lists them.
const inertUsage = "accepted for compatibility; has no effect"

func addInert(fs *pflag.FlagSet) {
	inert(fs.String, "external-hostname", "vmodule", "log-text-info-buffer-size", "log-json-info-buffer-size",
		"audit-policy-file", "audit-log-path", "audit-log-format", "audit-webhook-config-file")
	inert(fs.StringArray, "cors-allowed-origins", "strict-transport-security-directives", "emulated-version", "min-compatibility-version", "feature-gates")
	inert(fs.Bool, "emulation-forward-compatible", "runtime-config-emulation-forward-compatible", "enable-priority-and-fairness",
		"log-text-split-stream", "log-json-split-stream", "audit-log-compress")
	inert(fs.Int, "max-mutating-requests-inflight", "min-request-timeout", "audit-log-maxage", "audit-log-maxbackup", "audit-log-maxsize")
	inert(fs.Duration, "livez-grace-period", "shutdown-watch-termination-grace-period", "storage-initialization-timeout", "log-flush-frequency",
		"audit-webhook-initial-backoff", "audit-webhook-batch-initial-backoff")
	inert(fs.Float64, "goaway-chance")
	inert(fs.IP, "advertise-address")
	for _, audit := range []string{"audit-log-", "audit-webhook-"} {
		inert(fs.String, audit+"mode", audit+"version")
		inert(fs.Bool, audit+"batch-throttle-enable", audit+"truncate-enabled")
		inert(fs.Int, audit+"batch-buffer-size", audit+"batch-max-size", audit+"batch-throttle-burst", audit+"truncate-max-batch-size", audit+"truncate-max-event-size")
		inert(fs.Duration, audit+"batch-max-wait")
		inert(fs.Float32, audit+"batch-throttle-qps")
	}
	fs.VisitAll(func(f *pflag.Flag) { f.Hidden = f.Usage == inertUsage })
}

func inert[T any](define func(name string, value T, usage string) *T, names ...string) {
	var zero T
	for _, name := range names {
		define(name, zero, inertUsage)
	}
}

// inertGiven returns the inert flags that are on the command line.
func inertGiven(fs *pflag.FlagSet) (names []string) {
	fs.Visit(func(f *pflag.Flag) {
		if f.Usage == inertUsage {
			names = append(names, "--"+f.Name)
		}
	})
	return names
}
