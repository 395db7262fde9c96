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

// StartGuard says whether mysqld may be started now: nil where it may. It is
// asked by `resilver start-guard` and by the supervisor before every start.
// Between stop and start the datadirs are being exchanged; the marker in a
// datadir says so even where the state directory is lost: given is the datadir
// that mysqld's command line names, empty where it names none.
func StartGuard(stateDir, given string) error {
	j, err := journal.Load(stateDir)
	if err != nil {
		return err
	}
	switch may := j.MayStart(); {
	case !may && j.Wiped:
		return fmt.Errorf("rebuild %s is in step %s and the datadir has no data yet: mysqld must not start until a rebuild has swapped in a clone", j.Record.ID, j.Step)
	case !may:
		return fmt.Errorf("rebuild %s is in step %s: mysqld must not start until the sidecar has finished it", j.Record.ID, j.Step)
	}
	if j != nil && j.Record.Outcome == "" {
		held, err := service.StartInhibited(service.HoldPath(stateDir))
		if err != nil {
			return err
		}
		if held {
			return fmt.Errorf("rebuild %s is in step %s: the sidecar keeps mysqld stopped until it is safe to start on the old datadir", j.Record.ID, j.Step)
		}
	}
	dir, err := liveDatadir(stateDir, j)
	if err != nil {
		return err
	}
	if dir == "" {
		dir = given
	}
	if dir == "" {
		return nil
	}
	return checkNoMarker(dir)
}

// StartGuardWithoutConfig is StartGuard for a configuration that cannot be read:
// stateDirs are the directories that may be the state directory, and all of
// them are asked. Where none is known, the marker in given alone answers, and
// where that is not known either the answer is no.
func StartGuardWithoutConfig(stateDirs []string, given string) error {
	if len(stateDirs) == 0 && given == "" {
		return errors.New("neither state_dir nor the datadir is known: mysqld must not start until the configuration is corrected")
	}
	for _, dir := range stateDirs {
		if err := StartGuard(dir, given); err != nil {
			return err
		}
	}
	if given == "" {
		return nil
	}
	err := checkNoMarker(given)
	if len(stateDirs) > 0 && errors.Is(err, fs.ErrNotExist) {
		return nil // the drop-in names a datadir that this server does not use
	}
	return err
}

func checkNoMarker(dir string) error {
	marked, reason, err := datadir.MarkedNoStart(dir)
	if err != nil {
		return fmt.Errorf("check for the start guard's marker file: %w", err)
	}
	if marked {
		return fmt.Errorf("a marker file blocks mysqld from starting on %s (%s): run `resilver status`; if no rebuild is in progress on this host, check the data and remove %s", dir, reason, filepath.Join(dir, datadir.MarkerName))
	}
	return nil
}

func liveDatadir(stateDir string, j *journal.Journal) (string, error) {
	if j != nil {
		return j.Live.Path, nil
	}
	l, err := mysqld.LoadLastSeen(stateDir)
	return l.Datadir, err
}
