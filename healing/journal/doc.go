// Package journal keeps on disk how far a rebuild has come, so that whoever runs
// after a crash can finish or undo it. healing/rebuild and healing/boot act by
// what it says; the swap, which either of them may have to do, is called from here.
//
// Where to look:
//
//	journal.go  what is noted; DoSwap, for who begins the swap and who finishes it
//	next.go     what is left to do after a crash, and whether mysqld may start
//	file.go     journal.json and its versions; a sidecar reads all that were released
//	reserve.go  room to write it on a full disk
//	devices.go  devices that have other numbers after a reboot
package journal
