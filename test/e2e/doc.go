// Package e2e runs the built binary as its users do and queries the same APIs. The tests are
// black-box: they rely only on what the node prints, serves or writes to disk.
//
// A file of tests begins with the section of the manual that it covers, a directory of docs, and continues with
// the page or topic. For example, deploy_helm_passwords_test.go tests a part of docs/deploy/helm-charts.md.
//
// The type node is one instance under test. All of its methods, and the other shared code, are in the files helper_*:
//
//	node       create, configure, start and stop a node; eventually
//	commands   run holdfast, kubectl or a shell, and check the output
//	manifests  the text of pods, workloads, Services and claims
//	apps       write manifests and charts, and wait for applications
//	pods       read pods and their stats, and run commands in them
//	problems   wait for a problem in the status, and follow its remedy
//	images     build and import images; serverimages has Redis and nginx, and downloads has slow pulls
//	network    isolated hosts and Services
//	storage    disks, claims and the data in them; backups has the checks of backups
//	host       files and processes of the host
//	systemd    a host that boots with systemd; power cuts the power of a node
//	terminal   interactive sessions
//	leaks      the check at the end of every test that nothing is left behind
//
// A helper that only the full tier uses is in a file with the build tag "full", such as helper_pods_full_test.go.
// A helper of one topic is a function next to the tests of that topic, and no method of node.
package e2e
