package boot

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"resilver/healing/node/datadir"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/service"
	"resilver/healing/rebuild/journal"
)

// StartGuard returns nil if mysqld may start now. A rebuild forbids the start while it swaps datadirs, so `resilver
// start-guard` and the supervisor call StartGuard before every start. It checks the rebuild's journal in stateDir, and
// then looks for a no-start marker file in the datadir. That file blocks the start even if stateDir is lost. datadirArg
// is the datadir on mysqld's command line, or "". It is used only if stateDir records no datadir.
func StartGuard(stateDir, datadirArg string) error {
	j, err := journal.Load(stateDir)
	if err != nil {
		return err
	}

	if !j.MayStart() {
		if j.Wiped {
			return fmt.Errorf("rebuild %s is in step %s and the datadir has no data yet: mysqld must not start until a rebuild has swapped in a clone", j.Record.ID, j.Step)
		}
		return fmt.Errorf("rebuild %s is in step %s: mysqld must not start until the sidecar has finished it", j.Record.ID, j.Step)
	}

	inProgress := j != nil && j.Record.Outcome == ""
	if inProgress {
		inhibited, err := service.StartInhibited(service.HoldPath(stateDir))
		if err != nil {
			return err
		}
		if inhibited {
			return fmt.Errorf("rebuild %s is in step %s: the sidecar keeps mysqld stopped until it is safe to start on the old datadir", j.Record.ID, j.Step)
		}
	}

	dir, err := liveDatadir(stateDir, j)
	if err != nil {
		return err
	}
	if dir == "" {
		dir = datadirArg
	}
	if dir == "" {
		return nil
	}
	return checkNoMarker(dir)
}

// StartGuardWithoutConfig returns nil if mysqld may start now, for when the configuration cannot be read and state_dir
// is therefore unknown. It runs [StartGuard] for every directory in stateDirs that might be state_dir. It also checks
// for the no-start marker file in datadirArg, the datadir on mysqld's command line. If stateDirs and datadirArg are
// both empty, it refuses the start.
func StartGuardWithoutConfig(stateDirs []string, datadirArg string) error {
	if len(stateDirs) == 0 && datadirArg == "" {
		return errors.New("neither state_dir nor the datadir is known: mysqld must not start until the configuration is corrected")
	}

	for _, dir := range stateDirs {
		if err := StartGuard(dir, datadirArg); err != nil {
			return err
		}
	}
	if datadirArg == "" {
		return nil
	}

	err := checkNoMarker(datadirArg)
	if len(stateDirs) > 0 && errors.Is(err, fs.ErrNotExist) {
		return nil // the systemd drop-in names a datadir that this server does not use
	}
	return err
}

// checkNoMarker returns an error if dir contains the no-start marker or cannot be checked.
func checkNoMarker(dir string) error {
	marked, reason, err := datadir.ReadNoStartMarker(dir)
	if err != nil {
		return fmt.Errorf("check for the start guard's marker file: %w", err)
	}
	if marked {
		return fmt.Errorf("a marker file blocks mysqld from starting on %s (%s): run `resilver status`; if no rebuild is in progress on this host, check the data and remove %s", dir, reason, filepath.Join(dir, datadir.NoStartMarkerName))
	}
	return nil
}

// liveDatadir returns the datadir that the journal j records or, if j is nil, the one that was saved at mysqld's last
// probe.
func liveDatadir(stateDir string, j *journal.Journal) (string, error) {
	if j != nil {
		return j.Live.Path, nil
	}
	lastSeen, err := mysqld.LoadLastSeen(stateDir)
	return lastSeen.Datadir, err
}
