// Package compare compares a replica's tables with the primary's by checksums of key ranges. The replica advances
// from position to position, so that both checksums of a range are taken at the same position. The caller decides
// what to do about a difference. Start with compare.go.
//
// It may import only healing/{rows,node}, watchdog and config packages.
package compare
