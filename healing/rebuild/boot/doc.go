// Package boot holds the checks and recovery that run right before mysqld starts:
//
//	startguard.go  refuses to start mysqld on a partly swapped datadir (start here)
//	finish.go      completes or reverts a swap that a host crash interrupted
//	readonly.go    removes persisted settings that would defeat a read-only start
//	firststart.go  records the progress of a new node's first start
//
// It must work without a running sidecar, so it uses only local files, through package journal and
// healing/node. It contacts neither mysqld nor the cluster.
package boot
