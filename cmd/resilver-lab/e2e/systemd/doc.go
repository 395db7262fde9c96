// Package systemd proves, on a machine with systemd as process 1 and the
// distribution's own MariaDB, what healing/node/service, deploy/systemd and
// `resilver finish` promise there; and, on three such machines set up as the
// manual says, of each release of Debian, that a broken replica heals, and on
// one of them that it does whatever else happens. Its tests have the build tag
// proof.
package systemd
