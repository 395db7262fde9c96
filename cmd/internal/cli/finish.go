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
			stateDir, log, err := bootStateDir(file)
			if err == nil {
				err = boot.Finish(stateDir, a.logger(log))
			}
			if err != nil || !a.json() {
				return a.answerStart(err, nil)
			}
			// Where a wipe has removed the data there is nothing to finish, and nothing to start on.
			return a.printStart(boot.StartGuard(stateDir, ""), nil)
		},
	}
	configFlag(c, &file)
	return c
}

// bootStateDir finds the state directory for what is asked before mysqld
// starts. Where resilver is installed but not configured, that is the default
// one: such a machine's database must not stay down for want of the file.
func bootStateDir(file string) (string, config.Log, error) {
	stateDir, log, err := config.LoadStateDir(file)
	if file == defaultConfig && errors.Is(err, fs.ErrNotExist) {
		d := config.Default()
		return d.StateDir, d.Log, nil
	}
	if err != nil {
		return "", config.Log{}, &usageError{absent(err, configCure)}
	}
	return stateDir, log, nil
}
