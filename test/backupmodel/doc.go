// Package backupmodel tests backups and restores against a model of what they may change. It has only tests.
//
// A seed generates a host: a kind of manifest directory, and applications whose data lies in, next to and above that
// directory (layouts_test.go). The test backs the host up to each source (sources_test.go), changes every file, and
// restores: some volumes, then the whole node, and last a new host (steps_test.go). Some restores are killed, undone
// or preceded by a dry run. After each, the rules in rules_test.go say what every path must contain.
//
// TestStoppedNode needs no containers, and is in the smoke set. TestRunningNode, in the full tier, also restores
// applications, and checks what their pods see. Both call bin/holdfast, as an owner does. To narrow a failure down:
//
//	sudo HOLDFAST_SEED=7 go test ./test/backupmodel -v -run 'TestStoppedNode/file/' -seeds 1 -layouts nested,claim
//
// For a new way to arrange data, add a layout. Change a rule only together with the manual.
package backupmodel
