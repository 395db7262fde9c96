// Package journal keeps on disk how far a rebuild has come, so that whoever runs
// after a crash can finish or undo it. It runs no step: healing/rebuild and
// healing/boot do, by what it says.
//
// Where to look:
//
//	journal.go  what is noted; DoSwap, for who begins the swap and who finishes it
//	next.go     what is left to do after a crash, and whether mysqld may start
//	file.go     journal.json and its versions; a sidecar reads all that were released
//	reserve.go  room to write it on a full disk
//	devices.go  devices that have other numbers after a reboot
package journal
