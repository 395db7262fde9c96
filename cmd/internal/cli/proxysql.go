package cli

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/proxysql"
	"resilver/config"
	"resilver/config/secret"
)

const defaultProxySQLConfig = bundle.ConfigDir + "proxysql.yaml"

func (a *app) proxysqlCommand() *cobra.Command {
	var file string
	c := &cobra.Command{
		Use:     "proxysql",
		GroupID: "services",
		Args:    cobra.NoArgs,
		Short:   "Keep ProxySQL's hostgroups up to date, and drain the primary in a switchover",
		Long:    proxysqlHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			return a.runProxySQL(c.Context(), file)
		},
	}

	c.Flags().StringVar(&file, "config", defaultProxySQLConfig, "configuration file")
	return c
}

// runProxySQL runs `resilver proxysql` with the configuration in file. It keeps ProxySQL's hostgroups up to date until
// ctx is cancelled.
func (a *app) runProxySQL(ctx context.Context, file string) error {
	cfg, err := readProxySQLConfig(file)
	if err != nil {
		return &usageError{err}
	}

	logger := a.logger(cfg.Log)
	if stray := secret.StrayCharacters(cfg.Admin.PasswordFile); stray != "" {
		logger.Warn("proxysql.password_file may be wrong", "problem", stray, "cure", secret.StrayFix)
	}
	notifier := &sdNotifier{logger: logger}
	controller, err := proxysql.New(proxysql.Options{Config: cfg, Logger: logger, Heartbeat: notifier.heartbeat})
	if err != nil {
		return &usageError{err}
	}

	// Readiness does not wait for ProxySQL, which may start later.
	logger.Info("started", "version", a.Version, "config", file)
	notifier.ready(time.Second)
	defer notifier.stopping()
	return controller.Run(ctx)
}

func readProxySQLConfig(file string) (*config.ProxySQL, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, hintIfNotExist(fmt.Errorf("read configuration: %w", err), "create it as described in docs/proxysql.md, or specify another with --config FILE")
	}
	defer f.Close()
	return config.LoadProxySQL(f, file)
}
