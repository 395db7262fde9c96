// Package proc owns Linux processes: starting and reaping children (child.go), telling a process from a
// later one with the same PID (identity.go), signalling it without that race (handle.go), and reading
// /proc (procfs.go).
//
// It knows nothing about mysqld, and imports nothing from this module.
package proc
