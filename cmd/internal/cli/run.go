package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"sync"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/container"
	"resilver/cmd/internal/sidecar"
	"resilver/config"
	"resilver/healing/node/service"
)

// runCommandName is the name of the command that runs the sidecar. It reloads its configuration on SIGHUP, while other
// commands exit.
const runCommandName = "run"

func (a *app) runCommand() *cobra.Command {
	var file string
	var inContainer bool
	c := &cobra.Command{
		Use:     runCommandName,
		GroupID: "services",
		Args:    cobra.NoArgs,
		Short:   "Run the sidecar in the foreground",
		Long:    runHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			if inContainer {
				var err error
				if a.keyring, err = container.OpenKeyring(a.Environ); err != nil {
					return err
				}
			}
			return a.runDaemon(c.Context(), file)
		},
	}

	addConfigFlag(c, &file)
	c.Flags().BoolVar(&inContainer, containerFlag, false, "run as a child of the container's init process")
	c.Flags().Lookup(containerFlag).Hidden = true
	return c
}

func addConfigFlag(c *cobra.Command, file *string) {
	c.Flags().StringVar(file, "config", defaultConfig, "configuration file")
}

// missingConfigHint is the advice for a --config file that does not exist.
const missingConfigHint = "specify an existing file with --config FILE; the default is " + defaultConfig

// hintIfNotExist appends hint to err if err means that a file does not exist.
func hintIfNotExist(err error, hint string) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w; %s", err, hint)
	}
	return err
}

// runDaemon runs the sidecar until ctx is cancelled. If a configuration change needs a restart, it starts a new sidecar
// in the same process. It refuses a configuration that would let unauthenticated hosts join the cluster or eavesdrop.
func (a *app) runDaemon(ctx context.Context, configFile string) error {
	cfg, err := loadSidecarConfig(configFile)
	if err != nil {
		return err
	}
	if err := service.RaiseOOMScore(); err != nil {
		a.logger(cfg.Log).Warn("cannot adjust the OOM score; the OOM killer may kill mysqld before the sidecar",
			"error", err, "cure", "start the sidecar with `choom -n 1000 --`")
	}

	signals, stopSignals := notifySIGHUP()
	defer stopSignals()
	notifier := &sdNotifier{}
	defer notifier.close()

	readConfig := func() (*config.Config, error) { return loadSidecarConfig(configFile) }
	for cfg != nil {
		cfg, err = a.runSidecar(ctx, cfg, notifier, reloader{signals: signals, readConfig: readConfig})
		if err != nil {
			return err
		}
	}
	return nil
}

// runSidecar creates a sidecar and runs it. It returns when ctx is cancelled, when the process should exit for an
// upgraded binary, or when a configuration change needs a restart. In the last case, nextConfig is the configuration
// for the next sidecar. Otherwise nextConfig is nil.
func (a *app) runSidecar(
	ctx context.Context, cfg *config.Config, notifier *sdNotifier, reload reloader,
) (nextConfig *config.Config, err error) {
	logger := a.logger(cfg.Log)
	for _, warning := range cfg.Warnings() {
		logger.Warn("configuration", "path", warning.Path, "message", warning.Message, "cure", warning.Hint)
	}
	notifier.logger = logger
	notifier.closeIfAddressChanged(cfg.HTTP.Listen)

	instance, err := sidecar.New(cfg, sidecar.Options{
		Logger:       logger,
		Version:      a.Version,
		Failpoint:    a.Failpoint,
		Secret:       a.keyring,
		DebianConfig: a.debianConfigPath(),
		Ready:        func() { notifier.ready(cfg.Probe.Interval) },
		Heartbeat:    notifier.heartbeat,
		Listen:       notifier.listen,
	})
	if err != nil {
		return nil, err
	}

	// systemd is told that the service is stopping only if the caller's context is cancelled.
	unregisterStopping := context.AfterFunc(ctx, notifier.stopping)
	defer unregisterStopping()
	ctx, stopUpgradeWatcher := cancelOnUpgrade(ctx, instance, cfg.File(), logger)
	defer stopUpgradeWatcher()

	ctx, cancel := context.WithCancel(ctx)
	reload.sidecar = instance
	reload.logger = logger
	var reloading sync.WaitGroup
	reloading.Go(func() {
		if reload.awaitRestart(ctx) {
			nextConfig = reload.pendingConfig
			cancel()
		}
	})

	err = instance.Run(ctx)
	cancel()
	reloading.Wait()
	if errors.Is(err, context.Canceled) {
		err = nil
	}
	return nextConfig, err
}

// logger returns a logger for stderr with the configured level and format. A blocked stderr cannot hang the caller: log
// lines are queued, and dropped once the queue is full.
func (a *app) logger(logConfig config.Log) *slog.Logger {
	direct := newLogger(a.logs.out, logConfig)
	a.logs.setOnDropped(func(lines int) {
		direct.Error("dropped log lines because writing to stderr was blocked", "lines", lines)
	})
	return newLogger(a.logs, logConfig)
}

func newLogger(w io.Writer, logConfig config.Log) *slog.Logger {
	var level slog.Level
	if err := level.UnmarshalText([]byte(logConfig.Level)); err != nil {
		level = slog.LevelInfo // not reached, because validation rejects unknown levels
	}
	options := &slog.HandlerOptions{Level: level}
	if logConfig.Format == config.FormatJSON {
		return slog.New(slog.NewJSONHandler(sanitizeJSON(w), options))
	}
	return slog.New(slog.NewTextHandler(sanitizeText(w), options))
}
