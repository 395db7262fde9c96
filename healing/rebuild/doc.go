// Package rebuild carries out what was decided, by three jobs. It does not decide that one is due.
//
// Make a copy ends when one lies beside the live data, rehearsed, and its label (package
// healing/rebuild/journal) says all that is asked later. The live server serves meanwhile.
//
//	1 preflight   copy_preflight.go  the guards once more, under the lease
//	2 quarantine  copy_save.go       the staging area; what only this node has is saved
//	3 stage       copy_stage.go      the copy from the donor, and whose fault it is where it breaks
//	4 prepare                        the log of a physical backup is applied
//	5 own                            owner, mode and this server's own files
//	6 rehearse    copy_teststart.go   a private boot, held against the primary
//
// Put it in place begins from the label, and ends when the server replicates or the old one is back
// (swap_revert.go). From stop to start the start guard keeps mysqld down.
//
//	 7 stop        swap_stop.go      the live server is closed, checked and ended
//	 8 swap        swap_start.go     copy and live data change places, by package healing/node/swap
//	 9 start                          mysqld starts on the copy
//	10 attach                         it is given its source
//	11 verify      swap_verify.go    it replicates, and is opened to clients
//
// Take back, in flashback.go, has an old primary undo its own transactions, and goes on with attach.
//
// Each ends with finalize.go: what is left behind goes, and the lease is released with the record. No
// job waits for long: a finished copy that cannot be placed stays on disk, and pendingcopy.go is how the
// loop comes back to it.
//
// jobs.go says which of them a rebuild has, runs their steps with the journal written before and after
// each, and takes up what a crash has left:
//
//	a heal, or a provision  a copy, put in place; repair.go may spare both
//	drill.go                a copy alone, thrown away or kept as a backup
//	rollback.go             the old data, put in place
//	wipe.go                 nothing is put in place, then as a heal
//
// What the jobs share:
//
//	guards.go      the guards at each moment, and the facts for those that are asked again
//	primary.go     who that is, and whether the cluster is in reach
//	serveruuid.go  no number of a transaction is given twice
//	space.go       what must stay free
package rebuild
