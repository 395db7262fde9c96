// Package rebuild replaces a replica's data with a clone from a donor. It also runs the operations that share
// those steps: drills, backups, rollbacks, row repairs and flashbacks. It does not decide when one is needed;
// package watchdog does. Start reading at [Rebuild.Run] in jobs.go.
//
// The sidecar may be killed at any point, so every step writes the journal before and after it runs. Recovery
// depends on the order of journal writes, lease checks and server calls.
//
// # Steps
//
// The copy job puts a validated clone next to the live datadir while the live server keeps running. It records
// all that the swap job needs in the journal ([journal.CopyInfo]).
//
//	1 preflight   copy_preflight.go  repeat the guards (safety checks) under the lease
//	2 quarantine  copy_save.go       create the staging area; save data that only this node has
//	3 stage       copy_stage.go      clone the donor; copy_network.go waits out network partitions
//	4 prepare     copy_stage.go      apply the redo log of a physical backup
//	5 own         copy_stage.go      set owner and mode; add this server's own files
//	6 rehearse    copy_teststart.go  test-start the clone and validate it (copy_schema.go, copy_checksum.go)
//
// During step 6, copy_bufferpool.go adds the donor's buffer pool dump to the clone.
//
// The swap job restores the old server if the new one does not start (swap_revert.go), and leaves the new one
// offline if it does not replicate. From stop until start, the start guard prevents mysqld from starting.
//
//	 7 stop    swap_stop.go    take the live server offline, check it again and stop it
//	 8 swap    swap_start.go   exchange clone and live datadir, using package healing/node/swap
//	 9 start   swap_start.go   start mysqld on the clone
//	10 attach  swap_start.go   configure and start replication
//	11 verify  swap_verify.go  confirm that replication works, and admit clients
//	12 settle  finalize.go     clean up and release the lease; follows every outcome (outcome.go)
//
// No job waits for long. A finished clone that cannot be swapped in stays on disk until the watchdog loop returns
// to it (pendingcopy.go). After a crash, resume.go continues from the journal.
//
// # Operations
//
// Healing and provisioning run both jobs. The other operations vary them:
//
//	repair.go     step repair: fix single rows, which may make the clone unnecessary
//	drill.go      the copy job only; the clone is discarded
//	backup.go     step keep: a backup saves its clone
//	rollback.go   swap the previous datadir back in
//	restore.go    swap a backup in and become the primary; restore_promote.go has the steps fence and verify
//	wipe.go       step wipe: remove the live data before cloning
//	flashback.go  step rewind: roll back a former primary's errant transactions, then attach and verify
//
// # Shared by the steps
//
//	guards.go       evaluates the guards; recheck.go gathers the facts for those that follow preflight
//	encryption.go   finds this node's keys for an encrypted clone
//	errant.go       archives errant transactions
//	maintenance.go  keeps the host's maintenance login
//	serveruuid.go   prevents GTID reuse
//	rolechange.go   continues a clone after a switchover or failover
//	primary.go      finds the primary and detects network partitions
//	tablespaces.go  handles tablespaces outside the datadir
//	offline.go      remembers that a failed rebuild left the server offline
//	threads.go      takes control of the replication threads
//	space.go        enforces rebuild.min_free
//	memory.go       finds the memory that crash recovery may use
//	wait.go         deadlines, retries and host shutdown
//
// # Subpackages
//
//	preflight  gathers the facts that the guards evaluate
//	journal    stores a rebuild's progress and derives the recovery action from it
//	boot       runs before mysqld starts: the start guard, and recovery of an interrupted swap
//	crash      tests that kill the sidecar at every failpoint
//
// This group may import healing/clone, healing/rows, healing/node, watchdog and config, with their subpackages.
package rebuild
