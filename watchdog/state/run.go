package state

import "time"

// RunID names one run of mysqld, from a start to the next exit. No clock affects it. It is empty if the process cannot
// be identified, and in what release 0.6 has sent or stored.
type RunID string

// Run says which mysqld process a piece of evidence is about. The evidence is void for any other.
type Run struct {
	RunID RunID `json:"run,omitempty"`
	// ServerStart is the start time by the wall clock of the server's host. It counts only in place of a missing RunID.
	ServerStart Stamp `json:"server_start,omitzero"`
}

// Run returns the mysqld process that answered the probe, or the zero Run if none did.
func (o *Observation) Run() Run { return Run{RunID: o.RunID, ServerStart: StampOf(o.StartedAt)} }

// Known reports whether r names a process.
func (r Run) Known() bool { return r.RunID != "" || !r.ServerStart.IsZero() }

// Same reports whether both name the same process, or both name none.
func (r Run) Same(other Run) bool {
	if r.RunID != "" && other.RunID != "" {
		return r.RunID == other.RunID
	}
	// Start times vary slightly, because uptime is counted in whole seconds.
	return r.ServerStart.Sub(other.ServerStart.Time).Abs() <= 2*time.Second
}

// NodeRuns holds runs that are known to have begun before some event, by node name. A node knows that without a clock
// if it had heard of the run before the event. A missing entry means unknown. A nil map comes from release 0.6.
type NodeRuns map[string]RunID

// Has reports whether the named node's run had begun before the event.
func (r NodeRuns) Has(node string, run RunID) bool { return run != "" && r[node] == run }

// HeardRun is the latest run of a node that this process has heard of.
type HeardRun struct {
	ID RunID
	At time.Time // when it was first heard of, on this process's monotonic clock
}

// Next returns h updated with a run that is heard of now. An empty ID is no news.
func (h HeardRun) Next(run RunID, now time.Time) HeardRun {
	if run == "" || run == h.ID {
		return h
	}
	return HeardRun{ID: run, At: now}
}

// AddIfBefore adds the named node's run if this process had heard of it by its own time t.
func (r NodeRuns) AddIfBefore(node string, heard HeardRun, t time.Time) {
	if heard.ID != "" && heard.At.Before(t) {
		r[node] = heard.ID
	}
}

// RunsBefore returns the nodes' runs that this process had heard of by t, which it must have read from its own
// clock. An outdated report does no harm here: it only names a run that is over.
func (v View) RunsBefore(t time.Time) NodeRuns {
	runs := NodeRuns{}
	for name, n := range v.Nodes {
		runs.AddIfBefore(name, n.HeardRun, t)
	}
	return runs
}
