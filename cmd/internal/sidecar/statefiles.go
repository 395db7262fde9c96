package sidecar

import (
	"path/filepath"

	"resilver/healing/role"
	"resilver/healing/statedir"
)

// kept is a file of state_dir for what outlives the process, and what it costs to lose that.
type kept struct{ name, lost string }

var (
	// cures needed no copy, and so no lease: raft knows nothing of them.
	keptCures = kept{"cures.json", "cures are missing in the history"}
	// keptConfirmed is the start of mysqld since which the group has said who the primary is:
	// a sidecar that is started without a majority goes on by it.
	keptConfirmed = kept{"confirmed.json", "after a start the group is asked anew who the primary is"}
	keptRole      = kept{role.NoteFile, "a primary that somebody has closed may be opened after its next start"}
	keptTold      = kept{"on-role.json", "the program of node.on_role may miss a change, or be told one twice"}
	// keptFitness says by which setting of the mode this node began to heal.
	keptFitness = kept{"heals.json", "after a start this node is examined anew before it heals"}
)

// recall reads what an earlier process has kept; what cannot be read is as good as nothing.
func recall[T any](s *Sidecar, k kept) T {
	var is T
	if _, err := statedir.Load(filepath.Join(s.cfg.StateDir, k.name), &is); err != nil {
		s.o.Logger.Warn(k.lost, "error", err)
		return *new(T)
	}
	return is
}

func (s *Sidecar) keep(k kept, what any) {
	if err := statedir.Store(filepath.Join(s.cfg.StateDir, k.name), what); err != nil {
		s.o.Logger.Warn(k.lost, "error", err)
	}
}
