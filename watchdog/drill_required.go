package watchdog

import (
	"time"

	"resilver/config/quote"
	"resilver/watchdog/model"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// failedDrillBackoff is how long a failed drill prevents an automatic one. It is long because each
// drill is a full copy.
const failedDrillBackoff = 7 * 24 * time.Hour

// NeedsDrill reports whether this replica should start a drill now. On some release series, automatic
// rebuilds stay disabled until a drill has shown that a clone starts on this node.
func (l *Loop) NeedsDrill() bool {
	verified := callOptional(l.opts.VerifiedSeries)
	last := model.LastDrill(l.opts.Leases.State().History, l.opts.Node)

	l.mu.Lock()
	defer l.mu.Unlock()

	l.verifiedSeries = verified
	failedRecently := last != nil && last.Outcome == model.Failed && time.Since(last.Ended.Time) < failedDrillBackoff
	required := l.unverifiedConditionLocked(state.DrillRequired, &l.obs).ID != ""
	return required && !failedRecently
}

// UnverifiedReason returns [model.VerifiedSeries.UnverifiedReason] for this node's server.
func (l *Loop) UnverifiedReason() (reason string, blocksRebuilds bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.verifiedSeries.UnverifiedReason(&l.lastReachable)
}

// unverifiedConditionLocked returns a condition with this ID if the server's release series needs a
// drill before automatic rebuilds, and otherwise the zero Condition.
func (l *Loop) unverifiedConditionLocked(id state.ID, obs *state.Observation) state.Condition {
	if _, blocksRebuilds := l.verifiedSeries.UnverifiedReason(obs); !blocksRebuilds {
		return state.Condition{}
	}
	if id == state.DrillRequired && obs.Source() == nil {
		return state.Condition{} // only replicas run drills
	}
	return state.Condition{ID: id, Object: series.Name(obs.Flavor, obs.VersionNumber)}
}

// warnIfUnverifiedLocked logs once that this replica's release series has not had a drill.
func (l *Loop) warnIfUnverifiedLocked() {
	if l.obs.Source() == nil {
		return // the primary is never rebuilt
	}

	reason, _ := l.verifiedSeries.UnverifiedReason(&l.obs)
	changed := quote.Changed(&l.unverifiedWarning, reason)
	if changed && reason != "" {
		l.opts.Logger.Warn("no clone has been test-started on this node with this server version",
			"detail", reason+": run "+model.DrillHint+" on "+l.opts.Node+" before a real rebuild is needed")
	}
}
