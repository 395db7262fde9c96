package watchdog

import (
	"fmt"
	"time"

	"resilver/watchdog/series"
	"resilver/watchdog/state"
)

// Proven are the series of servers, such as MySQL 8.0, on which a copy was rehearsed on
// this node, each with the id of the drill or rebuild.
type Proven map[string]string

// Lacks says that no copy was ever rehearsed here on the server's series, where the tests
// of this release do not run on that; empty where neither is so. Waits: nobody's data are
// touched by themselves before that.
func (p Proven) Lacks(o *state.Observation) (what string, waits bool) {
	name := series.Name(o.Flavor, o.VersionNumber)
	known, takenFor := series.Of(o.Flavor, o.VersionNumber)
	if o.Flavor == "" || p[name] != "" || known == series.Run {
		return "", false
	}
	if takenFor != 0 {
		return fmt.Sprintf("%s is newer than this resilver release knows and is treated as %s", o.Version, series.Number(takenFor)), false
	}
	return "rebuilds are untested on " + name, known == series.New
}

// wantsProof says what a drill has to show before anything is done by itself that copies
// data or takes them back; empty for nothing.
func (in Input) wantsProof() string {
	what, waits := in.Facts.Proven.Lacks(&in.Facts.Self)
	if !waits || in.Manual || in.Drill || in.Wiped != nil {
		return ""
	}
	return what
}

// ProvesHow ends that.
const ProvesHow = "`resilver drill --follow`"

// unproven is that outlook, where a copy would not heal this replica by itself yet; else it has no id.
func (l *Loop) unproven(id state.ID, obs *state.Observation) state.Condition {
	if _, waits := l.proven.Lacks(obs); !waits || id == state.NotProven && obs.Source() == nil {
		return state.Condition{}
	}
	return state.Condition{ID: id, Object: series.Name(obs.Flavor, obs.VersionNumber)}
}

// provesAgain is how long this node leaves a drill alone that it began by itself and that
// failed: each is a whole copy.
const provesAgain = 7 * 24 * time.Hour

// WantsProof says that this node needs a drill before a copy can heal it, and may begin
// one by itself.
func (l *Loop) WantsProof() bool {
	proven, last := l.o.Proven(), LastDrill(l.o.Leases.State().History, l.o.Node)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.proven = proven
	failed := last != nil && last.Outcome == Failed && time.Since(last.Ended.Time) < provesAgain
	return l.unproven(state.NotProven, &l.obs).ID != "" && !failed
}

// Unproven is what Proven.Lacks says of this node's server.
func (l *Loop) Unproven() (what string, waits bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.proven.Lacks(&l.lastSeen)
}
