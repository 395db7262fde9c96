package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"resilver/config"
	"resilver/healing/rebuild/boot"
)

// startGuardOutput is the JSON of start-guard and finish.
type startGuardOutput struct {
	MayStart bool    `json:"may_start"`
	Reason   *string `json:"reason"`  // why not
	Warning  *string `json:"warning"` // why it is not certain
}

// reportStartDecision says whether mysqld may be started: err is why not, and doubt
// what keeps it from being certain. It returns err.
func (a *app) reportStartDecision(err, doubt error) error {
	if !a.wantsJSON() {
		return err
	}
	return errors.Join(err, a.printStartDecision(err, doubt))
}

func (a *app) printStartDecision(err, doubt error) error {
	text := func(err error) *string {
		if err == nil {
			return nil
		}
		return new(err.Error())
	}
	return a.printJSON(startGuardOutput{MayStart: err == nil, Reason: text(err), Warning: text(doubt)})
}

func (a *app) startGuardCommand() *cobra.Command {
	var file, datadir string
	c := &cobra.Command{
		Use: startGuardCommandName, GroupID: "daemon", Args: cobra.ArbitraryArgs,
		Short: "Check whether mysqld may start now (exit code 0 or 1)",
		// Another release may have written the unit that asks.
		FParseErrWhitelist: cobra.FParseErrWhitelist{UnknownFlags: true},
		RunE: func(_ *cobra.Command, more []string) error {
			var doubt error
			if len(more) > 0 {
				datadir, doubt = a.joinUnquotedDatadir(datadir, more)
			}
			stateDir, _, err := loadStateDirOrDefault(file)
			if err != nil {
				return a.guardWithBrokenConfig(file, datadir, err)
			}
			return a.reportStartDecision(prepareStart(stateDir, datadir, a.startGuardLogger()), doubt)
		},
	}
	c.Flags().StringVar(&datadir, "datadir", "", "datadir to check for a rebuild marker, if the state directory does not record one")
	addConfigFlag(c, &file)
	return c
}

// prepareStart asks the start guard, and then makes sure that a server which has to start read-only does.
func prepareStart(stateDir, datadir string, log *slog.Logger) error {
	if err := boot.StartGuard(stateDir, datadir); err != nil {
		return err
	}
	return boot.EnsureReadOnlyStart(stateDir, datadir, log)
}

// startGuardLogger writes to the journal of mysqld's unit.
func (a *app) startGuardLogger() *slog.Logger { return slog.New(slog.NewTextHandler(a.Stderr, nil)) }

// startGuardCommandName is the command that mysqld's unit asks before a start.
const startGuardCommandName = "start-guard"

// joinUnquotedDatadir is the datadir of a unit that does not quote its blanks. Where there is none
// of that name the state directory answers alone: such a line must not keep a healthy
// server down, as systemd takes a refusal for a start that was skipped.
func (a *app) joinUnquotedDatadir(datadir string, more []string) (string, error) {
	doubt := fmt.Errorf("start-guard got unexpected arguments %q: run `resilver install`, or quote the datadir in the unit's drop-in", more)
	a.printError(doubt)
	datadir = strings.Join(append([]string{datadir}, more...), " ")
	if _, err := os.Stat(datadir); errors.Is(err, fs.ErrNotExist) {
		datadir = ""
	}
	return datadir, doubt
}

// guardWithBrokenConfig answers where a broken configuration hides its state_dir. It must
// not keep a database down that no rebuild has to do with, and systemd takes a
// refusal for a start that was skipped: all it says is in the unit's journal.
func (a *app) guardWithBrokenConfig(file, datadir string, broken error) error {
	dirs, err := config.StateDirsIn(file)
	if err != nil {
		return a.reportStartDecision(broken, nil)
	}
	if err := boot.StartGuardWithoutConfig(dirs, datadir); err != nil {
		return a.reportStartDecision(errors.Join(broken, err), nil)
	}
	for _, dir := range dirs {
		if err := boot.EnsureReadOnlyStart(dir, datadir, a.startGuardLogger()); err != nil {
			return a.reportStartDecision(errors.Join(broken, err), nil)
		}
	}
	a.printError(broken)
	safeFprintf(a.Stderr, "resilver: WARNING: mysqld may start because there is no sign of a rebuild in progress, but the sidecar cannot run until the configuration is fixed\n")
	return a.reportStartDecision(nil, broken)
}
