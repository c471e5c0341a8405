// Package packages tests the files of a release: the deb and the rpm with their scripts on a host
// with systemd, the tarball, the bill of materials and the charts.
package packages
