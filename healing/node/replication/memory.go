package replication

import (
	"resilver/watchdog/state"
)

// Memory is what resilver knows about the server's source, and cannot read from mysqld. It outlasts every change.
type Memory struct {
	// Followed is the server's source, if that was the primary or resilver has chosen it. Such a replica is repointed when
	// another server is the primary, however many role changes it has missed. Any other source is a deliberate chain.
	Followed Followed `json:"followed,omitzero"`
	// Epoch identifies the last role change after which the server had another source than the old primary. If it
	// replicates from that one again later, the chain is deliberate.
	Epoch uint64 `json:"epoch,omitempty"`
	// Refusal is set while the server cannot be repointed.
	Refusal Refusal `json:"refusal,omitzero"`
	// SemiSyncOwed is set if resilver or a restart has turned the operator's semi-sync off.
	SemiSyncOwed bool `json:"semi_sync_owed,omitempty"`
	// SemiSyncRun and SemiSyncSetFor, its start time, name the mysqld that has the setting which the last role change
	// counts on.
	SemiSyncRun    state.RunID `json:"semi_sync_run,omitempty"`
	SemiSyncSetFor state.Stamp `json:"semi_sync_set_for,omitzero"`
}

// Followed identifies a source.
type Followed struct {
	Address string `json:"address"` // as the replica dials it
	Server  string `json:"server"`  // its UUID
}

// Refusal says that repointing has failed for a reason that does not pass by itself.
type Refusal struct {
	Primary string `json:"primary"` // its UUID
	// Final is set if the server's data is the reason. Only the watchdog or an operator tries again then.
	Final bool `json:"final,omitempty"`
}

// isRefused reports whether repointing to the recorded primary was refused.
func (m Memory) isRefused(record *state.PrimaryRecord) bool {
	return record != nil && m.Refusal.Primary != "" && m.Refusal.Primary == record.ServerUUID
}

func (s *Situation) isRefused() bool { return s.Memory.isRefused(s.Record) }

// isLeftBehind reports whether the replica follows the primary, and its source is not that server any more.
func (s *Situation) isLeftBehind() bool {
	src := s.Server.Source()
	if src == nil || s.Record == nil || s.Record.Node == s.Node {
		return false
	}
	return src.Address() == s.Memory.Followed.Address && !s.sourceIsPrimary()
}

// replacedServer returns the UUID of the primary that the last role change has replaced. It returns "" if there is none,
// or this server has had another source since.
func (s *Situation) replacedServer() string {
	if !s.Record.PromotedByResilver() || s.Record.RoleChange.To != s.Record.Node || s.Memory.Epoch == s.Record.RoleChange.StartEpoch {
		return ""
	}
	return s.Record.RoleChange.FromServer
}

// remembered returns the Memory, updated with what the server shows.
func (s *Situation) remembered() Memory {
	m, record, src := s.Memory, s.Record, s.Server.Source()
	switch {
	case record == nil, !s.Server.Reachable, s.Hold.Seized, s.Standing.OutOfService:
		return m
	case s.isSettledPrimary() && s.Server.Writable():
		return Memory{Epoch: m.Epoch}
	case record.Node == s.Node, src == nil:
		return m
	}

	// After a promotion by an operator or another tool, the watchdog repoints replicas, subject to policy.follow. That
	// does not apply to one whose receiver or semi-sync resilver had changed before.
	stoppedBefore := s.Intent.Stopped.Receiver && s.Intent.Primary != record.Node
	responsible := record.Stage() != "" || stoppedBefore || m.SemiSyncOwed || m.Refusal != Refusal{}
	switch {
	case s.isChangeUnfinished():
		if (s.Intent.Change.Repoint != nil || s.isHalfConfigured()) && src.Address() != m.Followed.Address {
			m.Followed = Followed{Address: src.Address(), Server: src.UUID}
		}
	case s.sourceIsPrimary():
		m.Followed, m.Refusal = Followed{Address: src.Address(), Server: record.ServerUUID}, Refusal{}
	case src.UUID != "" && src.UUID == s.replacedServer():
		m.Followed = Followed{Address: src.Address(), Server: src.UUID}
	case src.UUID == "" && stoppedBefore && s.Intent.Primary != "":
		// MariaDB identifies its source only by connecting, which could acknowledge a former primary's commits.
		m.Followed.Address = src.Address()
	case src.Address() != m.Followed.Address, !responsible:
		m.Followed, m.Refusal = Followed{}, Refusal{}
	}

	// A former primary may still have a source outside the cluster. It is repointed once that is removed.
	if record.Stage() == state.StageDone && src.UUID != "" && src.UUID != record.RoleChange.FromServer {
		if s.Server.ServerUUID != record.RoleChange.FromServer || s.sourceIsPrimary() {
			m.Epoch = record.RoleChange.StartEpoch
		}
	}

	updated := *s
	updated.Memory = m
	if record.SemiSync != nil {
		m.SemiSyncOwed = false
	} else if s.owesSemiSync() && !updated.isLeftBehind() && semiSyncStep(On, s.Server).Kind == Done {
		m.SemiSyncOwed, m.SemiSyncRun, m.SemiSyncSetFor = false, s.Server.RunID, state.StampOf(s.Server.StartedAt)
	}
	return m
}
