// Package rebuild carries out what was decided, step by step: a heal, a drill, a
// backup, a rollback. It does not decide that one is due. A heal by a copy does
// not touch the live datadir until swap; from stop to start the start guard keeps mysqld down.
//
// rebuild.go takes the lease. run.go lists the jobs, with their steps and deadlines, and
// runs them, with the journal written before and after each; the last one ends every
// mode, and is in no list:
//
//	 1 preflight   preflight.go          the guards once more, under the lease
//	 2 quarantine  makeroom_and_save.go  the staging area; what only this node has is saved
//	 3 stage       stage.go              the copy from the donor
//	 4 prepare     prepare.go            the log of a physical backup is applied
//	 5 own         own.go                owner, mode and this server's own files
//	 6 rehearse    rehearse.go           a private boot, held against the primary (compare*.go)
//	 7 stop        stop*.go              the live server is closed, checked and ended
//	 8 swap        swap.go               copy and live data change places, by package healing/place
//	 9 start       start.go              mysqld starts on the copy
//	10 attach      attach.go             it is given its source
//	11 verify      verify.go             it replicates, and is opened to clients
//	12 settle      settle.go             the old datadir goes into quarantine (tidy.go)
//
// However the steps end, outcome.go completes the record, and settle releases the
// lease with it: that completes the entry in history. What fails from stop to start leads
// back to the old server by revert.go. After a crash resume.go takes up what
// journal.Next says is left; what could not wait for a sidecar has been done by
// package boot.
//
// Steps of other modes:
//
//	repair_or_copy.go  after preflight: single rows, by package healing/repair
//	rewind*.go         an old primary takes its own transactions back
//	wipe*.go           the data are removed before the copy
//	keep*.go           the copy is kept as a backup
//	rollback.go        back to the datadir in quarantine
//
// What several steps share:
//
//	guards.go, primary.go             guards, primary and lease must still hold
//	archive*.go, serveruuid.go        errant transactions, and their numbers
//	tablespaces.go                    tablespaces at paths of their own
//	extensions.go, setglobal.go       plugins and settings that the new server gets
//	waiting.go, donor.go              failures that are not this node's
//	deadline.go, retry.go, space.go   how long a step goes on
package rebuild
