package nodeconfig

import "k8s.io/utils/ptr"

// PreemptsPods returns Preemption or its default.
func (c Config) PreemptsPods() bool { return ptr.Deref(c.Preemption, true) }

// RollsBackAutomatically returns AutomaticRollback or its default.
func (c Config) RollsBackAutomatically() bool { return ptr.Deref(c.AutomaticRollback, true) }

// PinsImages returns PinImages or its default.
func (c Config) PinsImages() bool { return ptr.Deref(c.PinImages, true) }

// RestartsOnChange returns RestartOnChange or its default.
func (c Config) RestartsOnChange() bool { return ptr.Deref(c.RestartOnChange, true) }

// EnforcesOneWriter returns OneWriter or its default.
func (c Config) EnforcesOneWriter() bool { return ptr.Deref(c.OneWriter, true) }

// FollowsContainerLimits returns FollowContainerLimits or its default.
func (c Config) FollowsContainerLimits() bool { return ptr.Deref(c.FollowContainerLimits, true) }

// RequiresSOPSMAC returns SOPSRequireMAC or its default.
func (s Security) RequiresSOPSMAC() bool { return ptr.Deref(s.SOPSRequireMAC, true) }
