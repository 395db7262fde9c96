// Package lab runs real clusters on this machine, for resilver-lab and the
// end-to-end tests: mysqlds on addresses of 127.0.0.0/8, with a sidecar each.
//
// A lab is made of:
//   - cluster.go: Cluster and Node, and what lab.json and `status` say of them
//   - server.go: the servers' programs, found or fetched
//   - engines.go: what MySQL and MariaDB each do in their own way
//   - template.go: the datadir that every node begins with
//   - config.go: the options of a node's server, and the configuration of its sidecar
//   - dirs.go: where labs and servers are kept, and which user owns them
//   - disk.go: the layouts of a node's files, and a disk whose power can be cut
//   - network.go: addresses, and hosts whose network can be cut
//
// It is run by:
//   - up.go: a new lab
//   - startstop.go: its programs started and ended, also when its owner dies
//   - process.go, wait.go: processes, and the waiting for anything
//   - session.go, replication.go, sidecar.go: what is said to a server, and to a sidecar
//
// It is tried by:
//   - load.go, check.go: steady writes, and the proof that none was lost; balancer.go: HAProxy before it
//   - faults_data.go, faults_replication.go: the faults, a line each; a new one goes here
//   - inject.go: Break, and the steps that faults are made of
//   - resume.go: a broken replica set going again without resilver, for the next fault
//   - failover.go: another primary, and the states between two
//
// It simulates nothing, reaches no host but this one (and apt's registry, to
// get a server where none is installed), and is no part of the daemon. What is
// measured on a lab is in ../bench, the crash matrix in ../chaos, the demo in ../demo.
package lab
