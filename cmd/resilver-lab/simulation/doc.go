// Package simulation runs a whole cluster in one process, on a fake clock, and the same way for the same seed. The
// sidecars, supervisors and operators' commands are the real binary's. Package machine simulates the hosts, and package
// mysqlsim the servers. It must be compiled with an overlay; docs/simulation.md says how to run it.
//
// Start with run.go. Then:
//   - setup.go, cluster.go, node.go: the cluster, and the files and services of a node
//   - mysqld.go, copying.go: the programs that stand in for mysqld and the clone methods
//   - virtualip.go: the hosts' virtual IP
//   - client.go, operator.go: who uses the cluster
//   - faults.go, replica_faults.go, step.go: what a test can inject, and when
//   - schedule*.go: the random schedules
//   - data.go, schedule_data.go: the faults that call for healing
//   - expect.go, expect_commits.go: the assertions of scenarios
//   - check_*.go: what must hold in every run
//
// The tests are schedules_test.go, and scenarios that each show one documented behaviour.
package simulation
