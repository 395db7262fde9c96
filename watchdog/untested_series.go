package watchdog

import (
	"resilver/config/quote"
	"resilver/watchdog/model"
)

// UnverifiedReason returns a warning if rebuilds with this server's major version are neither covered by resilver's
// tests nor verified on this node, and "" otherwise.
func (l *Loop) UnverifiedReason() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.verifiedSeries.UnverifiedReason(&l.lastReachable)
}

// warnIfUnverifiedLocked logs a warning if rebuilds with this replica's major version are neither covered by resilver's
// tests nor verified on this node by a drill (test rebuild). It does not repeat the same warning.
func (l *Loop) warnIfUnverifiedLocked() {
	if l.obs.Source() == nil {
		return // the primary is never rebuilt
	}

	reason := l.verifiedSeries.UnverifiedReason(&l.obs)
	changed := quote.Changed(&l.unverifiedWarning, reason)
	if changed && reason != "" {
		l.opts.Logger.Warn("no clone has been test-started on this node with this server version",
			"detail", reason+": run "+model.DrillHint+" on "+l.opts.Node+" before a real rebuild is needed")
	}
}
