// Package lifetime tests a node through years of an operator's steps and accidents, in random order.
//
// A seed yields a plan. Each of its steps is a pure function that changes a model of what must hold
// (model.go), and returns the commands that an operator would type. steps.go lists the steps and has
// the everyday ones; the others are in backups.go, kills.go and accidents.go.
//
// TestLifetime runs the commands (run_test.go) on a host with systemd and loop devices (host_test.go).
// After each step it compares the node with the model (check_test.go), and it restores each backup on
// a second host (backup_test.go). It observes only what an operator can: ports, files, and the output
// of commands. test/README.md lists the invariants.
//
// The applications use directory, whole-disk, hostPath and adopted volumes. Two claims share one
// directory, which contains a mount and the directory of a third. The manifests name no strategy, and
// the pods take four seconds to stop.
//
// # Running
//
// A failure prints its seed, the commands of each step, and a plan that replays it:
//
//	make build bin/tools/v0.12.0
//	sudo go test -tags full ./test/lifetime -v -timeout 0 -seeds 7,8
//	sudo go test -tags full ./test/lifetime -v -timeout 0 -plan 'install:current add:db backup delete-claim:db restore:0'
//
// The flag -shorten then removes steps for as long as the same invariant fails. With -changes, each
// seed makes only bad changes, in the layouts of layouts.go, and logs how long applications were down.
// lifetime_test.go has the other flags.
//
// # Adding a step
//
// Write the function, and list it in steps.go with its weight and the condition under which it is
// possible. freeDisk is a short example.
package lifetime
