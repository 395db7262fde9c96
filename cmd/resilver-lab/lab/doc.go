// Package lab runs real clusters on this machine for resilver-lab and the end-to-end tests. Each node is a mysqld
// with its sidecar on an address in 127.0.0.0/8. In a lab "with hosts" ([Options.NetworkNamespaces]), each node has its own network
// namespace instead. The receiver is the replication I/O thread, and the applier is the SQL thread. Start reading with
// cluster.go and up.go.
//
// The parts of a lab:
//   - cluster.go: [Cluster] and [Node], and how lab.json describes them
//   - arbiter.go: the optional node without a mysqld
//   - server.go: finding or downloading the server binaries
//   - engines.go: differences between MySQL and MariaDB
//   - template.go: the initial datadir of every node
//   - config.go, setup_defaults.go: a node's server options and sidecar configuration
//   - dirs.go, users.go: where labs and servers are stored, and which users own them
//   - layouts.go: the ways in which a server's files can be arranged
//   - subnet.go, network.go, virtualip.go: addresses and network namespaces
//
// Running a lab:
//   - up.go: creating it
//   - startstop.go, cleanup.go: starting and stopping its processes, including when its owner dies
//   - process.go, wait.go: process handling and polling
//   - session.go, replication.go, sidecar.go: requests to servers and sidecars
//   - overview.go: the table of `resilver-lab status`
//
// Testing with a lab:
//   - load.go, clients.go, transfers.go, application.go, writes.go: write workloads
//   - check.go: the check that the nodes have equal data and no write was lost
//   - balancer.go, proxysql.go, proxysql_setup.go: HAProxy and ProxySQL in front of the cluster
//   - faults.go: [Cluster.InjectFault], and the steps that faults share
//   - faults_data.go, faults_objects.go, faults_replication.go, faults_logs.go: the tables of faults; add new ones here
//   - faults_temporary.go: removing the cause of a fault
//   - resume.go: fixing a replica without resilver, to prepare for the next fault
//   - partitions.go, disk.go, throttle.go: network partitions, disk failures and resource limits
//   - failover_states.go: changing the primary without resilver, including the intermediate states
//
// The package simulates nothing. It contacts no other host, except the apt repository if no server is installed.
// Packages bench, chaos and demo build on it. It may import the product, which never imports it.
package lab
