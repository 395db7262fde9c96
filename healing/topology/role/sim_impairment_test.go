package role

import (
	"context"
	"errors"
	"time"

	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// stallAfter is policy.failover_after_stall.
const stallAfter = 30 * time.Second

// impairmentState holds the faults with which a node's mysqld keeps running.
type impairmentState struct {
	diskHung    faultPeriod // no commit completes
	portBlocked faultPeriod // other hosts cannot connect to mysqld
	idleClients faultPeriod // the clients write nothing
	impairedAt  time.Time
	crashes     int
	noLogin     bool // the other sidecars cannot log in
}

// hangDisk stops all commits. The server answers, but cannot be set read-only.
func (n *node) hangDisk(d time.Duration) {
	n.diskHung = activeFor(d)
	n.readOnlyBlocked = activeFor(d)
	n.impairedAt = time.Now()
}

// blockSQLPort cuts the replicas off. Clients keep writing, as local ones would.
func (n *node) blockSQLPort(d time.Duration) {
	n.portBlocked = activeFor(d)
	n.impairedAt = time.Now()
}

// impairments returns what package liveness would report.
func (n *node) impairments() (found []state.Condition) {
	if n.relayDiskFull && !n.down {
		found = append(found, state.Condition{ID: state.DiskFull})
		if n.mariadb {
			found = append(found, state.Condition{ID: state.ProbeTimedOut})
		}
	}
	if n.diskHung.active() {
		found = append(found, state.Condition{ID: state.DiskHung, Since: state.StampOf(n.impairedAt)})
	}
	if n.portBlocked.active() {
		found = append(found, state.Condition{ID: state.SQLPortUnreachable, Since: state.StampOf(n.impairedAt)})
	}
	if n.crashes >= 3 {
		found = append(found, state.Condition{ID: state.CrashLoop})
		if n.down {
			found = append(found, state.Condition{ID: state.ServerDown})
		}
	}
	return found
}

func (s *sidecar) crashLoop() (c state.Condition) {
	s.w.withLock(func() { c = state.State{Conditions: s.impairments()}.Get(state.CrashLoop) })
	return c
}

// probeSQLPort simulates a login at another node's server.
func (s *sidecar) probeSQLPort(ctx context.Context, name string) (reply model.ProbeReply) {
	if (holderProcess{s.node, ctx, false}).ProbeTCP(ctx, name) != nil {
		return model.NoReply
	}
	s.w.withLock(func() {
		switch n := s.w.nodeNamed(name); {
		case n.portBlocked.active():
			reply = model.NoReply
		case n.noLogin:
			reply = model.ReplyWithoutLogin
		case n.writable:
			reply = model.ReplyWritable
		default:
			reply = model.ReplyReadOnly
		}
	})
	return reply
}

func (s *sidecar) InheritedSettings(ctx context.Context) (model.PrimarySettings, error) {
	return s.PrimarySettings(ctx)
}

func (s *sidecar) ReadOnlyAtStart(context.Context, state.Observation) ([]string, error) {
	return nil, nil
}

func (s *sidecar) diskHangs() (hangs bool) {
	s.w.withLock(func() { hangs = s.diskHung.active() })
	return hangs
}

func (s *sidecar) BinlogEnd() (end string, _ error) {
	s.w.withLock(func() { end = s.rows.String() })
	return end, nil
}

func (s *sidecar) BinlogWriteFailed(context.Context) bool { return false }

func (s *sidecar) WaitingCommits(context.Context) (waiting int, err error) {
	err = s.simpleSQLStep("lists its sessions", func() {
		if s.diskHung.active() {
			waiting = 1
		}
	})
	return waiting, err
}

func (s *sidecar) CommittedPosition(context.Context) (position string, err error) {
	err = s.simpleSQLStep("reads its completed commits", func() { position = s.rows.without(s.unanswered).String() })
	return position, err
}

// FinalPosition succeeds only on a read-only server, which is the worst case.
func (s *sidecar) FinalPosition(context.Context) (position string, err error) {
	err = s.sqlStep("reads its final position", func() error {
		position = s.rows.String()
		if s.writable {
			return errors.New("it is writable")
		}
		return nil
	})
	return position, err
}
