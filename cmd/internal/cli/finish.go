package cli

import (
	"errors"
	"io/fs"

	"github.com/spf13/cobra"

	"resilver/config"
	"resilver/healing/rebuild/boot"
)

func (a *app) finishCommand() *cobra.Command {
	var file string
	c := &cobra.Command{
		Use: "finish", GroupID: "daemon", Args: cobra.NoArgs,
		Short: "Complete an interrupted datadir swap before mysqld starts",
		Long:  finishHelp,
		RunE: func(*cobra.Command, []string) error {
			stateDir, log, err := loadStateDirOrDefault(file)
			if err == nil {
				err = boot.Finish(stateDir, a.logger(log))
			}
			if err != nil || !a.wantsJSON() {
				return a.reportStartDecision(err, nil)
			}
			// Where a wipe has removed the data there is nothing to finish, and nothing to start on.
			return a.printStartDecision(boot.StartGuard(stateDir, ""), nil)
		},
	}
	addConfigFlag(c, &file)
	return c
}

// loadStateDirOrDefault finds the state directory for what is asked before mysqld
// starts. Where resilver is installed but not configured, that is the default
// one: such a machine's database must not stay down for want of the file.
func loadStateDirOrDefault(file string) (string, config.Log, error) {
	stateDir, log, err := config.LoadStateDir(file)
	if file == defaultConfig && errors.Is(err, fs.ErrNotExist) {
		d := config.Default()
		return d.StateDir, d.Log, nil
	}
	if err != nil {
		return "", config.Log{}, &usageError{hintIfNotExist(err, missingConfigHint)}
	}
	return stateDir, log, nil
}
