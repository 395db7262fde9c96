// Package compare compares a replica's tables with the primary's by checksums of key ranges. The replica reads each
// range once it has applied the position of the primary's snapshot. The caller decides what to do about a difference.
//
// Start with compare.go. A live replica may be past that position, so window.go keeps the two reads close together,
// and pinpoint.go, hot.go and uncommitted.go tell real differences from concurrent writes. responder.go is the
// primary's side.
//
// It may import only healing/{rows,node}, watchdog and config packages.
package compare
