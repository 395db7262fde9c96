package replica

import (
	"context"
	"fmt"
	"time"

	"resilver/watchdog/state"
)

// StuckCommits names a commit that has waited for an acknowledgement for longer than
// a few seconds: a copy of this server would wait for it, without a word of its own.
func (s *Server) StuckCommits(ctx context.Context, obs state.Observation) ([]string, error) {
	if !obs.SemiSync.On {
		return nil, nil
	}
	return in(ctx, s, func(ss *session) ([]string, error) {
		rows, err := ss.query(ctx, "look for commits that wait", ss.version.words().stuckCommit, int(lasting.Seconds()))
		if err != nil || len(rows) == 0 {
			return nil, err
		}
		r := rows[0]
		text := fmt.Sprintf("the commit of session %d (%s) has waited for %s for a semi-sync acknowledgement, and a copy would wait for it: let a replica acknowledge, or turn semi-sync off here",
			r.unsigned("id"), r.text("user"), time.Duration(r.int("seconds"))*time.Second)
		return []string{text}, rows.err()
	})
}
