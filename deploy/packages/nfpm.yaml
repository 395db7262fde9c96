# What `make packages` packs, as deb and as rpm: the program, its two units and
# what to read. Nothing here touches a database server; `resilver install` does.
name: resilver
arch: ${ARCH}
version: ${PACKAGE_VERSION}
version_schema: none # the Makefile makes one that both formats order
section: database
priority: optional
license: Apache-2.0
maintainer: The resilver maintainers
description: |-
  Rebuilds broken replicas of MySQL and MariaDB by itself
  A sidecar beside each mysqld of a source/replica cluster. It notices when
  replication is broken for good, and copies the replica anew from a healthy
  peer: one node at a time, and never the primary.
  Installing it starts nothing: run `resilver install` on each node.

contents:
  - {src: "${BUILD}/resilver", dst: /usr/bin/resilver, expand: true, file_info: {mode: 0755}}
  - {src: deploy/systemd/resilver.service, dst: /usr/lib/systemd/system/resilver.service, file_info: {mode: 0644}}
  - {src: deploy/systemd/resilver-finish.service, dst: /usr/lib/systemd/system/resilver-finish.service, file_info: {mode: 0644}}
  - {src: deploy/systemd/resilver-fence.service, dst: /usr/lib/systemd/system/resilver-fence.service, file_info: {mode: 0644}}
  - {src: LICENSE, dst: /usr/share/doc/resilver/LICENSE, file_info: {mode: 0644}}
  - {src: "${BUILD}/NOTICES", dst: /usr/share/doc/resilver/NOTICES, expand: true, file_info: {mode: 0644}}
  - {src: CHANGELOG.md, dst: /usr/share/doc/resilver/CHANGELOG.md, file_info: {mode: 0644}}
  - {src: deploy/resilver.example.yaml, dst: /usr/share/doc/resilver/resilver.example.yaml, file_info: {mode: 0644}}
  - {src: deploy/prometheus/resilver.rules.yml, dst: /usr/share/doc/resilver/prometheus/resilver.rules.yml, file_info: {mode: 0644}}
  - {src: deploy/prometheus/scrape.example.yml, dst: /usr/share/doc/resilver/prometheus/scrape.example.yml, file_info: {mode: 0644}}
  - {src: deploy/grafana/resilver.json, dst: /usr/share/doc/resilver/grafana/resilver.json, file_info: {mode: 0644}}
  - {src: deploy/haproxy/haproxy.cfg, dst: /usr/share/doc/resilver/haproxy/haproxy.cfg, file_info: {mode: 0644}}
  - {src: deploy/apparmor/resilver, dst: /usr/share/doc/resilver/apparmor/resilver, file_info: {mode: 0644}}
  - {src: deploy/systemd/resilver.service.d/scattered.conf, dst: /usr/share/doc/resilver/resilver.service.d/scattered.conf, file_info: {mode: 0644}}

scripts:
  postinstall: deploy/packages/installed.sh
  preremove: deploy/packages/remove.sh
  postremove: deploy/packages/removed.sh

overrides:
  deb: {depends: [passwd]}
  rpm: {depends: [shadow-utils]}
