package watchdog

import (
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// unproven is that outlook, where a copy would not heal this replica by itself yet; else it has no id.
func (l *Loop) unproven(id state.ID, obs *state.Observation) state.Condition {
	if _, waits := l.proven.UnverifiedReason(obs); !waits || id == state.DrillRequired && obs.Source() == nil {
		return state.Condition{}
	}
	return state.Condition{ID: id, Object: series.Name(obs.Flavor, obs.VersionNumber)}
}

// provesAgain is how long this node leaves a drill alone that it began by itself and that
// failed: each is a whole copy.
const provesAgain = 7 * 24 * time.Hour

// NeedsDrill says that this node needs a drill before a copy can heal it, and may begin
// one by itself.
func (l *Loop) NeedsDrill() bool {
	proven, last := l.o.VerifiedSeries(), model.LastDrill(l.o.Leases.State().History, l.o.Node)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.proven = proven
	failed := last != nil && last.Outcome == model.Failed && time.Since(last.Ended.Time) < provesAgain
	return l.unproven(state.DrillRequired, &l.obs).ID != "" && !failed
}

// UnverifiedReason is what Proven.UnverifiedReason says of this node's server.
func (l *Loop) UnverifiedReason() (what string, waits bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.proven.UnverifiedReason(&l.lastSeen)
}
