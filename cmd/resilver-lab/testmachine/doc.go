// Package testmachine gives the tests a machine of their own: a container with systemd
// as process 1 and the distribution's own MariaDB server, made by debootstrap
// and run by docker. It can be cut off from power and started again.
//
// image.go makes the image of each release from the archive that this machine's apt
// knows of, once; docker keeps it. machine.go runs machines, alone or in a network.
// Where docker or debootstrap are missing, it fails. Clusters that need no systemd
// are ../lab's.
package testmachine
