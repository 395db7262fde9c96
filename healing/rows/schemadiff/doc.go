// Package schemadiff finds the schemas, tables, indexes and routines that the primary has and a replica lacks. It
// checks a donor before a clone, and this node periodically while it replicates. It also triggers this node's check
// for errant transactions. Start with checker.go.
//
// It compares no rows. It may import only healing/{rows,node}, watchdog and config packages.
package schemadiff
