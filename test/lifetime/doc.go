// Package lifetime tests a node through years of an operator's steps and accidents, in random order.
//
// A seed yields a plan. Each of its steps is a pure function that changes a model of what must hold
// (model.go), and returns the commands that an operator would type. steps.go lists the steps and has
// the everyday ones; the others are in backups.go, kills.go and accidents.go.
//
// TestLifetime runs the commands (run_test.go) on a host with systemd and loop devices (host_test.go).
// After each step it compares the node with the model (check_test.go), and it restores each backup on
// a second host (backup_test.go). It observes only what an operator can: ports, files, and the output
// of commands.
package lifetime
