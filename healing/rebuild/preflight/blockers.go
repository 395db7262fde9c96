package preflight

import (
	"strings"
	"time"

	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// cachedBlockers is who was in the way a moment ago. A rebuild that is refused asks every
// few seconds; closing the server looks for itself.
type cachedBlockers struct {
	at   time.Time
	list []mysql.Blocker
}

const blockersCacheTTL = 10 * time.Second

func (g *factCollector) listBlockers() ([]mysql.Blocker, error) {
	g.checker.mu.Lock()
	was := g.checker.blockers
	g.checker.mu.Unlock()
	if time.Since(was.at) < blockersCacheTTL && !g.manual {
		return was.list, nil
	}
	list, err := g.checker.Server.Blockers(g.ctx)
	if err == nil {
		g.checker.mu.Lock()
		g.checker.blockers = cachedBlockers{time.Now(), list}
		g.checker.mu.Unlock()
	}
	return list, err
}

// checkOfflineBlockers: nothing would make step stop fail after hours of copying. A dead
// server is closed already.
func (g *factCollector) checkOfflineBlockers() {
	if !g.isServerKnown() || g.role.Role == state.RolePrimary { // which is never closed, nor bothered
		return
	}
	if g.lastSeen != nil {
		g.facts.OfflineBlockers.Checked = true
		return
	}
	list, err := g.listBlockers()
	var why []string
	for _, h := range list {
		why = append(why, h.String())
		if h.ID != 0 {
			g.facts.OfflineBlockers.SessionIDs = append(g.facts.OfflineBlockers.SessionIDs, h.ID)
		}
	}
	g.facts.OfflineBlockers.CheckResult = policy.CheckResultOf(strings.Join(why, "; "), err)
}
