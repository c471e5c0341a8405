# The deb and the rpm. hack/package runs nfpm in a directory that has these files and the tree in root/.
name: holdfast
arch: ${ARCH}
version: ${PACKAGE_VERSION}
version_schema: none
section: admin
maintainer: ${MAINTAINER}
license: Apache-2.0
description: |-
  Kubernetes node in one binary
  Holdfast runs Deployments, Services and Helm charts on a single host, from a
  directory of manifests or with kubectl, without a control plane to install.
  See the manual page holdfast(1).
depends: [iptables]
# A minimal Debian 13 has none of these. e2fsprogs formats volumes, and kmod loads br_netfilter for NetworkPolicies.
recommends: [ca-certificates, e2fsprogs, kmod]
overrides:
  deb:
    depends: [iptables, mount] # util-linux has mount on other distributions
deb: {compression: none} # hack/package runs xz; dpkg reads zstd only since Debian 12
rpm: {compression: gzip, buildhost: localhost} # the real name would make builds differ
contents:
  - {src: root/usr, dst: /usr, type: tree}
  - {src: holdfast.default, dst: /etc/default/holdfast, type: config|noreplace, file_info: {mode: 0644}}
scripts:
  preinstall: preinstall
  postinstall: postinstall
  preremove: preremove
  postremove: postremove
