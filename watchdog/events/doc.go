// Package events reports changes in the cluster. It compares the current [Snapshot] with the [ReportedState], and
// also converts the rebuild history to events. [Log] stores the events in state_dir.
//
// Events are informational: no decision depends on them. It may import only watchdog and config packages.
package events
