package credentialprovider

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
	kubeletconfig "k8s.io/kubelet/config/v1"
)

// check validates one provider by upstream's rules and returns all problems, prefixed with its
// location at.
func check(at string, p *kubeletconfig.CredentialProvider) error {
	var errs []error
	report := func(field, format string, args ...any) {
		errs = append(errs, fmt.Errorf("%s.%s: %w", at, field, fmt.Errorf(format, args...)))
	}
	if err := checkName(p.Name); err != nil {
		report("name", "%w", err)
	}
	if !slices.Contains(protocolVersions, p.APIVersion) {
		report("apiVersion", "%q: want %s", p.APIVersion, strings.Join(protocolVersions, ", "))
	}
	if len(p.MatchImages) == 0 {
		report("matchImages", "must not be empty")
	}

	for i, pattern := range p.MatchImages {
		if _, err := parsePattern(pattern); err != nil {
			report(fmt.Sprintf("matchImages[%d]", i), "%w", err)
		}
	}

	switch {
	case p.DefaultCacheDuration == nil:
		report("defaultCacheDuration", "is required; set 0s to disable caching")
	case p.DefaultCacheDuration.Duration < 0:
		report("defaultCacheDuration", "%v must not be negative", p.DefaultCacheDuration.Duration)
	}

	for i, e := range p.Env {
		if e.Name == "" || strings.ContainsAny(e.Name, "=\x00") || strings.Contains(e.Value, "\x00") {
			report(fmt.Sprintf("env[%d]", i), "%q is not a valid variable name, or its value contains a null byte", e.Name)
		}
	}

	if p.TokenAttributes != nil {
		if p.APIVersion != latestProtocol {
			report("tokenAttributes", "requires apiVersion %s", latestProtocol)
		}
		checkToken(p.TokenAttributes, func(field, format string, args ...any) { report("tokenAttributes."+field, format, args...) })
	}
	return errors.Join(errs...)
}

// checkName returns an error if name cannot be the file name of a plugin.
func checkName(name string) error {
	if name == "" || name == "." || name == ".." || strings.ContainsAny(name, "/ \x00") {
		return fmt.Errorf("%q: want a file name without slashes or spaces", name)
	}
	return nil
}

func checkToken(a *kubeletconfig.ServiceAccountTokenAttributes, report func(field, format string, args ...any)) {
	if a.ServiceAccountTokenAudience == "" {
		report("serviceAccountTokenAudience", "is required")
	}
	if a.RequireServiceAccount == nil {
		report("requireServiceAccount", "is required")
	} else if !*a.RequireServiceAccount && len(a.RequiredServiceAccountAnnotationKeys) > 0 {
		report("requiredServiceAccountAnnotationKeys", "must be empty when requireServiceAccount is false")
	}
	if a.CacheType != kubeletconfig.TokenServiceAccountTokenCacheType && a.CacheType != kubeletconfig.ServiceAccountServiceAccountTokenCacheType {
		report("cacheType", "%q: want %s or %s", a.CacheType, kubeletconfig.ServiceAccountServiceAccountTokenCacheType, kubeletconfig.TokenServiceAccountTokenCacheType)
	}

	seen := map[string]bool{}
	for _, list := range []struct {
		field string
		keys  []string
	}{
		{"requiredServiceAccountAnnotationKeys", a.RequiredServiceAccountAnnotationKeys},
		{"optionalServiceAccountAnnotationKeys", a.OptionalServiceAccountAnnotationKeys},
	} {
		for i, key := range list.keys {
			field := fmt.Sprintf("%s[%d]", list.field, i)
			for _, problem := range validation.IsQualifiedName(strings.ToLower(key)) {
				report(field, "%q: %s", key, problem)
			}
			if seen[key] {
				report(field, "%q is a duplicate", key)
			}
			seen[key] = true
		}
	}
}
