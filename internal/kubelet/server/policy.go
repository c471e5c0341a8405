package server

import (
	"cmp"
	"time"

	kubeletconfig "k8s.io/kubelet/config/v1beta1"
)

// A Policy controls access to the API and which endpoints it serves. The zero value is the upstream
// kubelet's default: clients authenticate with a certificate or token, and the cluster's API
// authorizes them.
type Policy struct {
	// Anonymous treats requests without credentials as system:anonymous, still subject to
	// authorization. Invalid credentials are rejected regardless.
	Anonymous bool
	// NoTokens ignores bearer tokens and accepts only client certificates.
	NoTokens bool
	// AlwaysAllow skips authorization for authenticated clients.
	AlwaysAllow bool
	// TokenTTL is how long a token review is cached; default 2m. AllowTTL and DenyTTL apply to
	// access reviews; default 5m and 30s.
	TokenTTL, AllowTTL, DenyTTL time.Duration

	// NoDebugging serves only the read-only port's routes: no logs, exec, port forwarding or
	// configuration. NoSystemLogs, NoProfiling and NoDebugFlags disable /logs, /debug/pprof and
	// /debug/flags. Disabled routes respond with 405 or 404.
	NoDebugging, NoSystemLogs, NoProfiling, NoDebugFlags bool
	// LogQuery lets /logs search the journal and select log files by the parameter query.
	LogQuery bool
	// ContentionProfiling enables the process-wide block profile for /debug/pprof/block, at some
	// CPU cost.
	ContentionProfiling bool

	// StreamIdle is the idle timeout of exec, attach and port-forward connections. Default 4h;
	// negative disables it.
	StreamIdle time.Duration
}

// PolicyOf returns the Policy of a KubeletConfiguration. Unset fields have upstream's defaults.
func PolicyOf(c *kubeletconfig.KubeletConfiguration) Policy {
	off := func(field *bool) bool { return field != nil && !*field }
	on := func(field *bool) bool { return field != nil && *field }
	return Policy{
		Anonymous:   on(c.Authentication.Anonymous.Enabled),
		NoTokens:    off(c.Authentication.Webhook.Enabled),
		AlwaysAllow: c.Authorization.Mode == kubeletconfig.KubeletAuthorizationModeAlwaysAllow,
		TokenTTL:    c.Authentication.Webhook.CacheTTL.Duration,
		AllowTTL:    c.Authorization.Webhook.CacheAuthorizedTTL.Duration,
		DenyTTL:     c.Authorization.Webhook.CacheUnauthorizedTTL.Duration,

		NoDebugging:  off(c.EnableDebuggingHandlers),
		NoSystemLogs: off(c.EnableSystemLogHandler),
		NoProfiling:  off(c.EnableProfilingHandler),
		NoDebugFlags: off(c.EnableDebugFlagsHandler),

		LogQuery:            on(c.EnableSystemLogQuery),
		ContentionProfiling: c.EnableContentionProfiling,
		StreamIdle:          c.StreamingConnectionIdleTimeout.Duration,
	}
}

func (p Policy) withDefaults() Policy {
	p.TokenTTL = cmp.Or(p.TokenTTL, 2*time.Minute)
	p.AllowTTL = cmp.Or(p.AllowTTL, 5*time.Minute)
	p.DenyTTL = cmp.Or(p.DenyTTL, 30*time.Second)
	p.StreamIdle = cmp.Or(p.StreamIdle, 4*time.Hour)
	return p
}
