// Package journal records the progress of a rebuild on disk, so that the next process can complete or
// revert it after a crash.
//
//	journal.go   the Journal, and the datadir swap that it describes (start here)
//	copyinfo.go  the clone's metadata, kept as copy.json while the clone waits to be swapped in
//	recovery.go  what remains to be done after a crash, and whether mysqld may start
//	file.go      reading and writing journal.json
//	legacy.go    converting the journals of earlier releases as they are read
//	reserve.go   reserved space for writing the journal on a full disk
//
// The journal is a stored format that other releases read, so its JSON keys must not change.
//
// The package runs no rebuild step. healing/rebuild and healing/rebuild/boot do, and it imports neither.
package journal
