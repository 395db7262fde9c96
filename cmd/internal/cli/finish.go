package cli

import (
	"errors"
	"io/fs"

	"github.com/spf13/cobra"

	"resilver/config"
	"resilver/healing/rebuild/boot"
)

func (a *app) finishCommand() *cobra.Command {
	var configFile string
	c := &cobra.Command{
		Use:     "finish",
		GroupID: "services",
		Args:    cobra.NoArgs,
		Short:   "Complete an interrupted datadir swap before mysqld starts",
		Long:    finishHelp,
		RunE: func(*cobra.Command, []string) error {
			stateDir, logConfig, err := loadStateDirOrDefault(configFile)
			if err != nil {
				return a.reportStartDecision(err, nil)
			}
			if err := boot.Finish(stateDir, a.logger(logConfig)); err != nil {
				return a.reportStartDecision(err, nil)
			}
			if !a.wantsJSON() {
				return nil
			}

			// Success does not imply that mysqld may start: after a wipe, there is no swap to finish, but no data either.
			return a.printStartDecision(boot.StartGuard(stateDir, ""), nil)
		},
	}

	addConfigFlag(c, &configFile)
	return c
}

// loadStateDirOrDefault returns the state directory and the log settings for the commands that run before mysqld
// starts. If resilver is installed but not configured, it returns the defaults, because a missing configuration file
// must not keep the database down.
func loadStateDirOrDefault(configFile string) (string, config.Log, error) {
	stateDir, logConfig, err := config.LoadStateDir(configFile)
	if configFile == defaultConfig && errors.Is(err, fs.ErrNotExist) {
		defaults := config.Default()
		return defaults.StateDir, defaults.Log, nil
	}
	if err != nil {
		return "", config.Log{}, &usageError{hintIfNotExist(err, missingConfigHint)}
	}
	return stateDir, logConfig, nil
}
