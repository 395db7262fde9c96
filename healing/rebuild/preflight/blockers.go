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

const lookedFor = 10 * time.Second

func (g *factCollector) blockers() ([]mysql.Blocker, error) {
	g.s.mu.Lock()
	was := g.s.looked
	g.s.mu.Unlock()
	if time.Since(was.at) < lookedFor && !g.manual {
		return was.list, nil
	}
	list, err := g.s.Server.Blockers(g.ctx)
	if err == nil {
		g.s.mu.Lock()
		g.s.looked = cachedBlockers{time.Now(), list}
		g.s.mu.Unlock()
	}
	return list, err
}

// closable: nothing would make step stop fail after hours of copying. A dead
// server is closed already.
func (g *factCollector) closable() {
	if !g.known() || g.role.Role == state.RolePrimary { // which is never closed, nor bothered
		return
	}
	if g.last != nil {
		g.f.OfflineBlockers.Checked = true
		return
	}
	list, err := g.blockers()
	var why []string
	for _, h := range list {
		why = append(why, h.String())
		if h.ID != 0 {
			g.f.OfflineBlockers.SessionIDs = append(g.f.OfflineBlockers.SessionIDs, h.ID)
		}
	}
	g.f.OfflineBlockers.CheckResult = policy.CheckResultOf(strings.Join(why, "; "), err)
}
