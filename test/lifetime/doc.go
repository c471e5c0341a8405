// Package lifetime tests a node through years of an operator's steps and accidents, in random order.
//
// A seed yields a plan. Each of its steps is a pure function (steps.go) that changes a model of what
// must hold (model.go), and returns the commands that an operator would type. TestLifetime runs them
// on a host with systemd and loop devices, and after each step compares the node with the model
// (check_test.go). It observes only what an operator can: ports, files and "holdfast status".
package lifetime
