//go:build !soak

package testkit

// Soak is true in the soak tier, where fault tests try every point instead of a sample.
const Soak = false
