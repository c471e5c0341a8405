package instance

// DefaultsRelease returns the release that introduced the instance's generation of defaults. It returns "" for a
// generation of a newer release.
func (in *Instance) DefaultsRelease() string {
	releases := []string{"0.1.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0", "0.11.0"}
	if in.Defaults < 0 || in.Defaults >= len(releases) {
		return ""
	}
	return releases[in.Defaults]
}
