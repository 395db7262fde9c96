// Package systemd tests resilver on machines that run systemd as PID 1 and the distribution's MariaDB. Its tests
// have the build tag proof.
//
// Single-machine tests cover healing/node/service, deploy/systemd and `resilver finish`. Cluster tests set up three
// machines as the manual describes and check, on each Debian release, that a broken replica heals. On one release
// they also inject further faults.
package systemd
