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

			// Check separately whether mysqld may start. If a rebuild has deleted the data before cloning
			// (--wipe-first), there is no datadir swap to finish, but no data either.
			return a.printStartDecision(boot.StartGuard(stateDir, ""), nil)
		},
	}

	addConfigFlag(c, &configFile)
	return c
}

// loadStateDirOrDefault reads the state directory and the log settings from configFile, for the commands that run
// before mysqld starts. If configFile is the default path and does not exist, it returns the default values, because an
// installed but unconfigured resilver must not keep mysqld down.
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
