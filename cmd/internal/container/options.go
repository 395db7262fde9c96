package container

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/renameio/v2"

	"resilver/config/quote"
	"resilver/healing/boot"
	"resilver/healing/journal"
	"resilver/healing/mysqld"
	"resilver/healing/retry"
	"resilver/watchdog"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// optionFile is in runDir, and the server reads it when it starts.
const optionFile = "server.cnf"

// beforeStart makes what the server reads when it starts.
func (n *node) beforeStart(ctx context.Context) error {
	was, err := n.lastPart()
	if err != nil {
		return err
	}
	rebuild, err := journal.Load(n.cfg.StateDir)
	if err != nil {
		return err
	}
	opens := was.opens
	if rebuild == nil && !was.settled {
		opens = n.agreed(ctx, was.opens)
	}
	if err := n.writeOptions(opens); err != nil {
		return err
	}
	if was.phase.Leads() && !opens {
		was.phase = boot.PhaseNone
		if err := boot.NoteFirstStart(n.cfg.StateDir, was.phase); err != nil {
			return err
		}
	}
	statements := []string{}
	copied := rebuild != nil && rebuild.At(state.StepSwap, state.StepStart) // it has them, and is closed to all statements
	if !copied && (was.phase != boot.PhaseNone || !n.hasOtherSecret(ctx)) {
		if statements, err = n.server.accounts(n.cfg, was.phase, n.environ); err != nil {
			return err
		}
	}
	n.script, err = script(statements)
	return err
}

// hasOtherSecret says that the sidecar has found this node's secret not to be the group's.
func (n *node) hasOtherSecret(ctx context.Context) bool {
	status, _ := n.status(ctx)
	return slices.ContainsFunc(status.Secret, func(f admin.Finding) bool { return f.Verdict == watchdog.Fail })
}

// part is what the server was when it was last seen: the same definition serves every node, and
// roles change.
type part struct {
	phase   boot.Phase
	opens   bool // it was the primary, and accepted writes
	settled bool // the group is not asked: it is empty, or an operator has closed the primary
	unknown bool // nothing was seen of it, as when state_dir was lost
}

func (n *node) lastPart() (p part, err error) {
	if p.phase, err = boot.FirstStart(n.cfg.StateDir); err != nil || p.phase == boot.PhaseJoins {
		p.settled = true // what was last seen is of data that are lost
		return p, err
	}
	last, err := mysqld.LoadLast(n.cfg.StateDir)
	if err != nil || last.Datadir == "" { // the sidecar says of a file that cannot be read
		p.opens, p.unknown = p.phase.Leads(), !p.phase.Leads()
		return p, nil
	}
	led := last.Observation.Writable() && (len(last.Observation.Sources) == 0 || last.Role == state.RolePrimary)
	if p.phase.Leads() && led { // from now on what is seen counts
		p.phase = boot.PhaseNone
		return part{opens: true}, boot.NoteFirstStart(n.cfg.StateDir, p.phase)
	}
	p.opens = led || p.phase.Leads()
	p.settled = !p.opens && last.Role == state.RolePrimary
	return p, nil
}

// groupPatience is how long a server waits for the others to say who the primary is: where all
// nodes were started at once, there may be no majority yet.
const groupPatience = 7 * time.Second

// agreed says whether the server is to accept writes, by the word of the group. Without one it
// is what it was.
func (n *node) agreed(ctx context.Context, was bool) bool {
	ctx, cancel := context.WithTimeout(ctx, groupPatience)
	defer cancel()
	var primary string
	err := retry.Until(ctx, groupPatience, lookPace, func() (bool, error) {
		daemon, err := admin.Dial(n.cfg.Admin.Socket)
		if err != nil {
			return false, err
		}
		answer, err := daemon.Primary(ctx)
		primary = string(answer.Node)
		return err == nil, err
	})
	switch {
	case err != nil || primary == "":
		n.o.Logger.Info("the group does not say who the primary is: this server starts as it was", "open_to_writers", was)
		return was
	case primary == n.cfg.Node.Name:
		return true
	case was:
		n.o.Logger.Warn("this server starts closed to writers: another is the primary by now", "primary", primary)
	}
	return false
}

func (n *node) writeOptions(opens bool) error {
	text := "# Written by resilver at every change of roles.\n[mysqld]\n"
	if !opens {
		text += "read_only=ON\n"
		if n.server.flavor == flavorMySQL {
			text += "super_read_only=ON\n"
		}
	}
	path := filepath.Join(runDir, optionFile)
	if now, err := os.ReadFile(path); err == nil && string(now) == text {
		return nil
	}
	return renameio.WriteFile(path, []byte(text), 0o644, renameio.WithStaticPermissions(0o644))
}

const keepPace = 2 * time.Second

// keepOptions has the option file say what holds for the next start, as the sidecar reads it
// before a rebuild.
func (n *node) keepOptions(ctx context.Context) {
	for said := ""; retry.Wait(ctx, keepPace) == nil; {
		was, err := n.lastPart()
		if err == nil && !was.unknown {
			err = n.writeOptions(was.opens)
		}
		if err != nil && quote.News(&said, err.Error()) {
			n.o.Logger.Warn("the server's option file is not written", "error", err)
		}
	}
}
