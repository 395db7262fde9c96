package mysql

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"resilver/watchdog/state"
)

// StuckCommits describes the oldest commit that has waited more than a few seconds for a semi-sync acknowledgement. A
// clone of this server would wait for that commit without reporting why.
func (s *Server) StuckCommits(ctx context.Context, obs state.Observation) ([]string, error) {
	if !obs.SemiSync.On {
		return nil, nil
	}
	return inSession(ctx, s, func(ss *session) ([]string, error) {
		list, err := ss.processList(ctx)
		var oldest processInfo
		for _, p := range list {
			if strings.HasPrefix(p.state, "Waiting for semi-sync ACK") && p.seconds > oldest.seconds {
				oldest = p
			}
		}

		waited := time.Duration(oldest.seconds) * time.Second
		if err != nil || waited < longRunningAge {
			return nil, err
		}
		text := fmt.Sprintf("the commit of session %d (%s) has waited %s for a semi-sync acknowledgement and would block a clone; connect a semi-sync replica, or see `resilver status` for another fix",
			oldest.id, oldest.user, waited)
		return []string{text}, nil
	})
}

// ErrCommitsWait means that an action was refused because commits are waiting for a replica.
var ErrCommitsWait = errors.New("commits are waiting for a semi-sync acknowledgement")

// ackState is the live state of semi-sync on a source.
type ackState struct {
	active         bool // commits wait for a replica: semi-sync is enabled and has not timed out
	waiting        int  // sessions that wait now
	acknowledged   int  // commits so far
	unacknowledged int  // commits that were completed without an acknowledgement
}

// ackState reads a source's semi-sync status: whether semi-sync is active, how many sessions wait for an
// acknowledgement, and how many commits have completed with and without one.
func (ss *session) ackState(ctx context.Context) (acks ackState, err error) {
	rows, err := ss.query(ctx, "read semi-sync status", `SHOW GLOBAL STATUS LIKE 'Rpl\\_semi\\_sync\\_%'`)
	for _, r := range rows {
		switch modernName(r.text("Variable_name")) {
		case sourceSide + "status":
			acks.active = isYes(r.text("Value"))
		case sourceSide + "wait_sessions":
			acks.waiting = r.int("Value")
		case sourceSide + "no_tx":
			acks.unacknowledged = r.int("Value")
		case sourceSide + "yes_tx":
			acks.acknowledged = r.int("Value")
		}
	}
	return acks, errors.Join(err, rows.err())
}

// CommitCounters returns how many semi-sync commits MariaDB has completed with and without an acknowledgement. It is
// quicker than a full [Server.Observe], and sets only the fields Acknowledged and Unacknowledged.
//
// On MariaDB, killing a waiting commit completes it without an acknowledgement. That cannot happen on MySQL, so the
// counters are not needed there, and the result is zero.
func (s *Server) CommitCounters(ctx context.Context) (state.SemiSync, error) {
	return inSession(ctx, s.urgent(), func(ss *session) (state.SemiSync, error) {
		if ss.version.flavor != flavorMariaDB {
			return state.SemiSync{}, nil
		}

		acks, err := ss.ackState(ctx)
		return state.SemiSync{Acknowledged: acks.acknowledged, Unacknowledged: acks.unacknowledged}, err
	})
}

// stallLimit is how long commits may wait without any acknowledgement before they count as stalled.
const stallLimit = 500 * time.Millisecond

// checkCommitsNotStalled returns ErrCommitsWait if commits are waiting for a semi-sync acknowledgement, and no
// acknowledgement arrives within stallLimit.
func (ss *session) checkCommitsNotStalled(ctx context.Context) error {
	first, err := ss.ackState(ctx)
	if err != nil {
		return err
	}

	start := time.Now()
	current := first
	for current.waiting > 0 && current.acknowledged == first.acknowledged {
		if time.Since(start) > stallLimit {
			return ErrCommitsWait
		}
		time.Sleep(stallLimit / 50)
		if current, err = ss.ackState(ctx); err != nil {
			return err
		}
	}
	return nil
}

// queryBinlog runs a statement that takes the binary log's mutex, such as SHOW BINARY LOGS. MariaDB
// holds that mutex while commits queue behind one that waits for an ACK. The statement then cannot be
// killed and would occupy one of the few sessions, so it is not sent while commits are stalled.
func (ss *session) queryBinlog(ctx context.Context, what, text string) (resultSet, error) {
	if ss.version.flavor == flavorMariaDB {
		if err := ss.checkCommitsNotStalled(ctx); err != nil {
			return nil, wrapError(what, err)
		}
	}
	return ss.query(ctx, what, text)
}
