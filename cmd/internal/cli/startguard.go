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
	Reason   *string `json:"reason"`  // why mysqld may not start
	Warning  *string `json:"warning"` // why the decision is uncertain
}

// reportStartDecision returns refusal, which is the reason why mysqld may not start, or nil if it may. With -o json, it
// also prints that decision. warning is the reason why the decision is uncertain, or nil.
func (a *app) reportStartDecision(refusal, warning error) error {
	if !a.wantsJSON() {
		return refusal
	}
	return errors.Join(refusal, a.printStartDecision(refusal, warning))
}

// printStartDecision prints as JSON whether mysqld may start. refusal is the reason why it may not, or nil if it may.
// warning is the reason why the decision is uncertain, or nil.
func (a *app) printStartDecision(refusal, warning error) error {
	textOrNil := func(err error) *string {
		if err == nil {
			return nil
		}
		return new(err.Error())
	}
	return a.printJSON(startGuardOutput{MayStart: refusal == nil, Reason: textOrNil(refusal), Warning: textOrNil(warning)})
}

func (a *app) startGuardCommand() *cobra.Command {
	var configFile, datadir string
	c := &cobra.Command{
		Use:     startGuardCommandName,
		GroupID: "services",
		Args:    cobra.ArbitraryArgs,
		Short:   "Check whether mysqld may start now (exit code 0 or 1)",
		// Unknown flags are ignored, because another release may have written the unit that runs this command.
		FParseErrWhitelist: cobra.FParseErrWhitelist{UnknownFlags: true},
		RunE: func(_ *cobra.Command, extraArgs []string) error {
			var warning error
			if len(extraArgs) > 0 {
				datadir, warning = a.joinUnquotedDatadir(datadir, extraArgs)
			}

			stateDir, _, err := loadStateDirOrDefault(configFile)
			if err != nil {
				return a.checkStartWithBrokenConfig(configFile, datadir, err)
			}
			return a.reportStartDecision(prepareStart(stateDir, datadir, a.startGuardLogger()), warning)
		},
	}

	c.Flags().StringVar(&datadir, "datadir", "",
		"datadir to check for a rebuild marker, if the state directory does not record one")
	addConfigFlag(c, &configFile)
	return c
}

// prepareStart runs right before mysqld starts, and returns an error if mysqld may not start now, for example while a
// rebuild swaps datadirs. If mysqld must start read-only, because another node may have become the primary,
// prepareStart also removes a persisted read_only=OFF.
func prepareStart(stateDir, datadir string, log *slog.Logger) error {
	if err := boot.StartGuard(stateDir, datadir); err != nil {
		return err
	}
	return boot.EnsureReadOnlyStart(stateDir, datadir, log)
}

// startGuardLogger returns a logger for stderr, which goes to the journal of mysqld's unit.
func (a *app) startGuardLogger() *slog.Logger { return slog.New(slog.NewTextHandler(a.Stderr, nil)) }

// startGuardCommandName is the name of the command that mysqld's unit runs before each start.
const startGuardCommandName = "start-guard"

// joinUnquotedDatadir repairs a --datadir value that was split at its spaces, because a systemd unit did not quote it.
// datadir is the first word, and extraArgs are the others. It returns the whole path, or "" if that path does not
// exist. The returned error is only a warning, and has already been printed. A quoting mistake must not keep a healthy
// mysqld down, because systemd would only report a skipped start, not a failure.
func (a *app) joinUnquotedDatadir(datadir string, extraArgs []string) (string, error) {
	warning := fmt.Errorf("start-guard got unexpected arguments %q: run `resilver install`, or quote the datadir in the unit's drop-in", extraArgs)
	a.printError(warning)

	datadir = strings.Join(append([]string{datadir}, extraArgs...), " ")
	if _, err := os.Stat(datadir); errors.Is(err, fs.ErrNotExist) {
		datadir = ""
	}
	return datadir, warning
}

// checkStartWithBrokenConfig decides whether mysqld may start when the configuration key state_dir cannot be loaded
// from configFile. It checks every state directory that the broken file may refer to, and returns an error if one of
// them shows a rebuild in progress. A broken file alone must not keep mysqld down. An operator would easily miss such a
// refusal, because systemd reports it as a skipped start, with the reason only in the unit's journal.
func (a *app) checkStartWithBrokenConfig(configFile, datadir string, configErr error) error {
	stateDirs, err := config.StateDirsIn(configFile)
	if err != nil {
		return a.reportStartDecision(configErr, nil)
	}

	if err := boot.StartGuardWithoutConfig(stateDirs, datadir); err != nil {
		return a.reportStartDecision(errors.Join(configErr, err), nil)
	}
	for _, dir := range stateDirs {
		if err := boot.EnsureReadOnlyStart(dir, datadir, a.startGuardLogger()); err != nil {
			return a.reportStartDecision(errors.Join(configErr, err), nil)
		}
	}

	a.printError(configErr)
	safeFprintf(a.Stderr, "resilver: WARNING: mysqld may start because there is no sign of a rebuild in progress, but the sidecar cannot run until the configuration is fixed\n")
	return a.reportStartDecision(nil, configErr)
}
