package preflight

// This file reports the defaults that a root directory keeps from the release that first used it.

// ReadsAllStaticPodFiles reports false for a directory that Holdfast 0.7.0 or older was the first to use. Those
// releases read only manifests with an extension, so an operator may have disabled a pod by renaming its file.
func ReadsAllStaticPodFiles(dir string) bool { return markOf(dir).AllStaticPodFiles }

// WritesReadOnlyMany reports false for a directory that Holdfast 0.8.0 or older was the first to use. Those
// releases made ReadOnlyMany volumes read-only, so their data may have no other protection from writes and fsGroup.
func WritesReadOnlyMany(dir string) bool { return markOf(dir).WritableReadOnlyMany }
