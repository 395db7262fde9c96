package container

import (
	"context"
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
	phase, err := n.writeOptions()
	if err != nil {
		return err
	}
	rebuild, err := journal.Load(n.cfg.StateDir)
	if err != nil {
		return err
	}
	statements := []string{}
	copied := rebuild != nil && rebuild.At(state.StepSwap, state.StepStart) // it has them, and is closed to all statements
	if !copied && (phase != boot.PhaseNone || !n.hasOtherSecret(ctx)) {
		if statements, err = n.server.accounts(n.cfg, phase, n.environ); err != nil {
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

// phase is how far the first start is. That of the first primary is over once it was seen open.
func (n *node) phase() (boot.Phase, error) {
	phase, err := boot.FirstStart(n.cfg.StateDir)
	if err != nil || !phase.Leads() {
		return phase, err
	}
	if last, _ := mysqld.LoadLast(n.cfg.StateDir); !last.Observation.Writable() { // the sidecar says of a file that cannot be read
		return phase, nil
	}
	return boot.PhaseNone, boot.NoteFirstStart(n.cfg.StateDir, boot.PhaseNone)
}

// writeOptions has the server start closed to writers, but for the first start of the first primary:
// from then on its sidecar opens whichever the group holds for that.
func (n *node) writeOptions() (boot.Phase, error) {
	phase, err := n.phase()
	if err != nil {
		return phase, err
	}
	return phase, renameio.WriteFile(filepath.Join(runDir, optionFile), []byte(optionsAt(phase, n.server.flavor)), 0o644, renameio.WithStaticPermissions(0o644))
}

func optionsAt(phase boot.Phase, flavor string) string {
	text := "# Written by resilver, whose sidecar opens the primary.\n[mysqld]\n"
	switch {
	case phase.Leads():
		return text
	case flavor == flavorMySQL:
		return text + "read_only=ON\nsuper_read_only=ON\n"
	}
	return text + "read_only=ON\n"
}

const keepPace = 2 * time.Second

// keepOptions has the option file say what holds for the next start, as the sidecar reads it
// before a rebuild; that changes once.
func (n *node) keepOptions(ctx context.Context) {
	for said := ""; retry.Wait(ctx, keepPace) == nil; {
		phase, err := n.writeOptions()
		if err == nil && !phase.Leads() {
			return
		}
		if err != nil && quote.News(&said, err.Error()) {
			n.o.Logger.Warn("the server's option file is not written", "error", err)
		}
	}
}
