package mysqlsim

import (
	"slices"
	"time"
)

type lockState int

const (
	lockFree lockState = iota
	lockRequested
	lockHeld
)

// backupStage is a stage of MariaDB's BACKUP STAGE. MySQL's LOCK INSTANCE FOR BACKUP counts as stageBlockDDL.
type backupStage int

const (
	stageNone backupStage = iota
	stageStart
	stageBlockDDL
	stageBlockCommit
)

// anyOther reports whether another session matches.
func (ss *session) anyOther(matches func(*session) bool) bool {
	return slices.ContainsFunc(ss.server.sessions, func(other *session) bool { return other != ss && matches(other) })
}

// await waits in a state of the process list, until ready returns true, the statement is killed or the timeout expires.
func (ss *session) await(state string, timeout time.Duration, ready func() bool) error {
	if ready() {
		return nil
	}
	previous := ss.state
	defer func() { ss.state = previous }()
	ss.state = state

	inTime := ss.server.waitUntil(timeout, func() bool { return ss.interrupted || ready() })
	switch {
	case ss.interrupted:
		return errInterrupted
	case !inTime:
		return errLockWaitTimeout
	}
	return nil
}

// awaitLock waits while another session blocks this one, for at most lock_wait_timeout.
func (ss *session) awaitLock(mysqlState string, blocks func(*session) bool) error {
	state := pick(ss.server.engine, mysqlState, "Waiting for backup lock")
	return ss.await(state, time.Duration(ss.number("lock_wait_timeout"))*time.Second, func() bool { return !ss.anyOther(blocks) })
}

// awaitGlobalLock waits until no session blocks writers. A lock that has only been requested blocks them too.
func (ss *session) awaitGlobalLock() error {
	if ss.readLock == lockHeld {
		return sqlError(1223, "Can't execute the query because you have a conflicting read lock")
	}
	return ss.awaitLock("Waiting for global read lock", func(other *session) bool { return other.readLock != lockFree })
}

// awaitCommitLock waits until the session may commit, and from then on makes lock requests wait for it.
func (ss *session) awaitCommitLock() error {
	err := ss.awaitLock("Waiting for commit lock", func(other *session) bool {
		return other.readLock == lockHeld || other.backupStage == stageBlockCommit
	})
	ss.committing = err == nil
	return err
}

// takeReadLock takes the global read lock, which waits for the statements that write and for commits in progress.
func (ss *session) takeReadLock() error {
	if ss.readLock == lockHeld {
		return nil
	}
	ss.readLock = lockRequested
	err := ss.awaitLock("Waiting for global read lock", func(other *session) bool { return other.writing || other.committing })
	ss.readLock = lockHeld
	if err != nil {
		ss.releaseReadLock()
	}
	return err
}

func (ss *session) releaseReadLock() {
	ss.readLock = lockFree
	ss.server.changed.Broadcast()
}

// backupStageStatement runs BACKUP STAGE.
func (ss *session) backupStageStatement(p *parser) error {
	switch {
	case p.accept("START"):
		err := ss.awaitLock("", func(other *session) bool { return other.backupStage != stageNone })
		if err == nil {
			ss.backupStage = stageStart
		}
		return err
	case ss.backupStage == stageNone:
		return sqlError(4146, "You must start backup with \"BACKUP STAGE START\"")
	case p.accept("FLUSH"):
	case p.accept("BLOCK_DDL"):
		ss.backupStage = stageBlockDDL
	case p.accept("BLOCK_COMMIT"):
		return ss.blockCommits()
	case p.accept("END"):
		ss.backupStage = stageNone
	}
	return p.end()
}

// blockCommits waits for the commits in progress, and blocks all later ones.
func (ss *session) blockCommits() error {
	before := ss.backupStage
	ss.backupStage = stageBlockCommit
	err := ss.awaitLock("Waiting for commit lock", func(other *session) bool { return other.committing })
	if err != nil {
		ss.backupStage = before
	}
	return err
}

// checkWritable returns the error with which read_only or super_read_only refuses this session's write.
func (ss *session) checkWritable() error {
	s := ss.server
	switch {
	case !s.isOn("read_only") || ss.isApplier():
		return nil
	case s.isOn("super_read_only"):
		return sqlError(1290, "The MySQL server is running with the --super-read-only option so it cannot execute this statement")
	case s.engine == MySQL && ss.account.has("SUPER", "CONNECTION_ADMIN"), ss.account.has("READ_ONLY ADMIN"):
		return nil
	}
	return sqlError(1290, "The %s server is running with the --read-only option so it cannot execute this statement", pick(s.engine, "MySQL", "MariaDB"))
}

// setReadOnly sets read_only or super_read_only. Turning one on takes the global read lock for a moment.
func (ss *session) setReadOnly(name string, value bool) error {
	s := ss.server
	if inEffect := s.isOn(name) && s.isOn("read_only"); value && !inEffect {
		// MySQL shows super_read_only as on while the statement still waits. A second such statement waits too.
		if name == "super_read_only" && !s.isOn("read_only") {
			s.assign(name, on, s.origins[name])
		}
		held := ss.readLock == lockHeld
		if err := ss.takeReadLock(); err != nil {
			s.assign(name, onOff(s.isOn(name) && s.isOn("read_only")), s.origins[name])
			s.origins[name] = pick(s.engine, s.origins[name], originStatement)
			return err
		}
		if !held {
			defer ss.releaseReadLock()
		}
	}

	s.assign(name, onOff(value), originStatement)
	switch {
	case name == "super_read_only" && value:
		s.assign("read_only", on, s.origins["read_only"])
	case name == "read_only" && !value && s.engine == MySQL:
		s.assign("super_read_only", off, s.origins["super_read_only"])
	}
	return nil
}
