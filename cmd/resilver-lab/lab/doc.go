// Package lab runs real clusters on this machine for resilver-lab and the end-to-end tests. Each node is a mysqld
// with its sidecar on an address in 127.0.0.0/8. Start with cluster.go and up.go.
//
// The parts of a lab:
//   - cluster.go: [Cluster] and [Node], and how lab.json and `status` describe them
//   - arbiter.go: the optional node without a mysqld
//   - server.go: finding or downloading the server binaries
//   - engines.go: differences between MySQL and MariaDB
//   - template.go: the initial datadir of every node
//   - config.go: a node's server options and sidecar configuration
//   - dirs.go: where labs and servers are stored, and which user owns them
//   - disk.go: file layouts, and a disk that can lose power
//   - network.go: addresses, and hosts that can be partitioned
//
// Running a lab:
//   - up.go: creating it
//   - startstop.go: starting and stopping its processes, including when its owner dies
//   - process.go, wait.go: process handling and polling
//   - session.go, replication.go, sidecar.go: requests to servers and sidecars
//
// Testing with a lab:
//   - load.go, check.go: a steady write load, and the check that no write was lost
//   - balancer.go: HAProxy in front of the cluster
//   - faults_data.go, faults_replication.go: the tables of faults; add new ones here
//   - inject.go: [Cluster.Break], and the steps that faults share
//   - resume.go: fixing a replica without resilver, to prepare for the next fault
//   - failover.go: changing the primary, including the intermediate states
//
// The package simulates nothing. It contacts no other host, except the apt repository if no server is installed.
// Packages bench, chaos and demo build on it. It may import the product, which never imports it.
package lab
