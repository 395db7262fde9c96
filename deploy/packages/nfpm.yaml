# The deb and rpm that `make packages` builds. Installing them does not touch mysqld;
# `resilver install` does that.
name: resilver
arch: ${ARCH}
version: ${PACKAGE_VERSION}
version_schema: none # the Makefile generates a version that both formats sort correctly
section: database
priority: optional
license: Apache-2.0
maintainer: The resilver maintainers
description: |-
  Replica healing, switchover and failover for MySQL and MariaDB
  resilver is a sidecar that runs beside each mysqld of a primary/replica
  cluster. It repairs or rebuilds broken replicas automatically, one at a time,
  and performs switchover and automatic failover.
  Installing it starts nothing: run `resilver install` on each node.

contents:
  - {src: "${BUILD}/resilver", dst: /usr/bin/resilver, expand: true, file_info: {mode: 0755}}
  - {src: deploy/systemd/resilver.service, dst: /usr/lib/systemd/system/resilver.service, file_info: {mode: 0644}}
  - {src: deploy/systemd/resilver-finish.service, dst: /usr/lib/systemd/system/resilver-finish.service, file_info: {mode: 0644}}
  - {src: deploy/systemd/resilver-fence.service, dst: /usr/lib/systemd/system/resilver-fence.service, file_info: {mode: 0644}}
  - {src: deploy/systemd/resilver-proxysql.service, dst: /usr/lib/systemd/system/resilver-proxysql.service, file_info: {mode: 0644}}
  # share.sh stages the following files.
  - {src: "${BUILD}/share/doc/resilver", dst: /usr/share/doc/resilver, type: tree, expand: true}
  - {src: "${BUILD}/NOTICES", dst: /usr/share/doc/resilver/NOTICES, expand: true, file_info: {mode: 0644}}
  - {src: "${BUILD}/share/man/man1/*", dst: /usr/share/man/man1/, expand: true}
  - {src: "${BUILD}/share/bash-completion/completions/resilver", dst: /usr/share/bash-completion/completions/resilver, expand: true}
  - {src: "${BUILD}/share/fish/vendor_completions.d/resilver.fish", dst: /usr/share/fish/vendor_completions.d/resilver.fish, expand: true}
  - {src: "${BUILD}/share/zsh/site-functions/_resilver", dst: /usr/share/zsh/vendor-completions/_resilver, expand: true, packager: deb}
  - {src: "${BUILD}/share/zsh/site-functions/_resilver", dst: /usr/share/zsh/site-functions/_resilver, expand: true, packager: rpm}

scripts:
  preinstall: deploy/packages/check-peers.sh
  postinstall: deploy/packages/installed.sh
  preremove: deploy/packages/remove.sh
  postremove: deploy/packages/removed.sh

overrides:
  deb: {depends: [passwd]}
  rpm: {depends: [shadow-utils]}
