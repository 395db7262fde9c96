// Package restart restarts the mysqld of one replica for `resilver restart`. It runs in that replica's sidecar and
// holds the rebuild lease. It never stops the primary, and never kills a server. plan.go orders the steps of a rolling
// restart, including its switchover; the command line carries them out.
//
// # Interruptions
//
// systemd and the supervisor take a restart as one request, which they complete without the sidecar. Any other
// service manager gets a stop and a start. Each step is saved in [StateFile] before it is taken, so the next sidecar
// process starts mysqld and replication if its predecessor could not. The lease is never critical, so it expires if
// the sidecar stays down.
//
// # Files
//
// manager.go accepts requests and keeps the state. checks.go has the safety checks, stop.go the steps until mysqld
// is restarted, and comeback.go those afterwards. progress.go ends the waits that stall.
package restart
