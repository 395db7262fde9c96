// Package journal keeps on disk how far a rebuild has come, so that whoever runs
// after a crash can finish or undo it. healing/rebuild and healing/rebuild/boot act by
// what it says.
//
// Where to look:
//
//	journal.go   what is noted, and the swap as that tells it
//	copyinfo.go     what it says of a copy, and all that is left of it while that waits
//	recovery.go      what is left to do after a crash, and whether mysqld may start
//	file.go      journal.json
//	legacy.go  the journals of earlier releases, translated as they are read
//	reserve.go   room to write it on a full disk
package journal
