// Package testmachine gives a test its own machine: a Docker container, built with debootstrap, that runs systemd
// as PID 1 and the distribution's MariaDB. A test can cut the machine's power and boot it again.
//
// image.go builds each release's image once, from the host's apt repository, and Docker caches it. machine.go runs
// machines alone or in a network. The package fails if Docker or debootstrap is missing.
//
// For clusters that need no systemd, use cmd/resilver-lab/lab. This package may import the product, which never
// imports it.
package testmachine
