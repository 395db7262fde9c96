// Package admin is the boundary between a sidecar and its operators: a unix socket
// that speaks HTTP and JSON under /v1/, and its client for the command line. The
// plain port for load balancers and metrics is package web.
//
// What a command shows is a struct in the file of its name (status.go, plan.go), filled for
// cmd/internal/sidecar, and printed by cmd/internal/cli; what commands ask for is in daemon.go.
// History, events, scan and switch show the types of package watchdog as they are: Record, Event, Scan, Switched.
// wire.go writes them, and leaves out what not everybody may read.
//
// The caller's uid, which the kernel vouches for, decides what may be read and
// what may be changed, and every change is logged with it. The package decides
// nothing about replicas: it asks a Daemon, and hands its answers and refusals
// on.
package admin
