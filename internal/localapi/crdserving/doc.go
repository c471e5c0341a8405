// Package crdserving keeps the schemas of custom resources out of memory while no request needs them.
//
// Upstream retains several decoded copies of each schema for as long as its definition exists: in an
// informer, and in the handler's forms for pruning, validation and server-side apply. Together they
// are some twenty times the size of the definition. Here upstream's handler exists in two roles:
//
//   - The shared handler serves get, list and watch. It is the one that upstream's server installs,
//     and its informer stores each definition with a placeholder instead of the schema.
//   - A full handler has the real schema of one definition. It serves every other verb, is built on
//     first use, and is released when idle.
//
// The shared handler decodes stored objects with the full handler's codec, so pruning, defaulting
// and conversion are upstream's for reads too. A watch without events and a list without items need
// no schema. In between, the schema is retained in compressed form.
//
// All methods may be called concurrently. The only goroutines are the timers that release handlers.
package crdserving
