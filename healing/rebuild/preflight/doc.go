// Package preflight finds out what the guards of a rebuild must know, before
// anything is touched: of this node's server and disks, of the other nodes, and
// last of the primary. It returns watchdog.Facts and decides nothing.
//
// Gather in checker.go asks all of it; each other file is one question.
package preflight
