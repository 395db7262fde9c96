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

// runCommandName is the command that reads its configuration anew where others end.
const runCommandName = "run"

func (a *app) runCommand() *cobra.Command {
	var file string
	var inside bool
	c := &cobra.Command{
		Use: runCommandName, GroupID: "daemon", Args: cobra.NoArgs,
		Short: "Run the sidecar in the foreground",
		Long:  runHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			if inside {
				var err error
				if a.keyring, err = container.Secret(a.Environ); err != nil {
					return err
				}
			}
			return a.runDaemon(c.Context(), file)
		},
	}
	addConfigFlag(c, &file)
	c.Flags().BoolVar(&inside, containerFlag, false, "run as a child of the container's init process")
	c.Flags().Lookup(containerFlag).Hidden = true
	return c
}

func addConfigFlag(c *cobra.Command, file *string) {
	c.Flags().StringVar(file, "config", defaultConfig, "configuration file")
}

// missingConfigHint is what to do where --config names nothing.
const missingConfigHint = "specify an existing file with --config FILE; the default is " + defaultConfig

// hintIfNotExist adds the cure where a file that was named does not exist.
func hintIfNotExist(err error, cure string) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w; %s", err, cure)
	}
	return err
}

// runDaemon is the daemon until ctx ends: one sidecar after the other, where the configuration
// changes. It refuses to run a cluster that others could join or listen to.
func (a *app) runDaemon(ctx context.Context, file string) error {
	cfg, err := loadSidecarConfig(file)
	if err != nil {
		return err
	}
	if err := service.RaiseOOMScore(); err != nil {
		a.logger(cfg.Log).Warn("cannot adjust the OOM score; the OOM killer may kill mysqld before the sidecar", "error", err, "cure", "start the sidecar with `choom -n 1000 --`")
	}
	told, stop := notifySIGHUP()
	defer stop()
	m := &sdNotifier{}
	defer m.close()
	for cfg != nil && err == nil {
		cfg, err = a.runSidecar(ctx, cfg, m, reloader{signals: told, readConfig: func() (*config.Config, error) { return loadSidecarConfig(file) }})
	}
	return err
}

// runSidecar is one sidecar. Next is the configuration that another one is to begin by.
func (a *app) runSidecar(ctx context.Context, cfg *config.Config, m *sdNotifier, r reloader) (next *config.Config, err error) {
	m.logger = a.logger(cfg.Log)
	for _, w := range cfg.Warnings() {
		m.logger.Warn("configuration", "path", w.Path, "message", w.Message, "cure", w.Hint)
	}
	m.releaseUnlessAt(cfg.HTTP.Listen)
	s, err := sidecar.New(cfg, sidecar.Options{Logger: m.logger, Version: a.Version, Failpoint: a.Failpoint, Secret: a.keyring, DebianConfig: a.debianConfigPath(),
		Ready: func() { m.ready(cfg.Probe.Interval) }, Heartbeat: m.heartbeat, Listen: m.listen})
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, m.stopping)()
	ctx, done := cancelOnUpgrade(ctx, s, cfg.File(), m.logger)
	defer done()
	ctx, end := context.WithCancel(ctx)
	r.sidecar, r.logger = s, m.logger
	var reads sync.WaitGroup
	reads.Go(func() {
		if r.awaitRestart(ctx) {
			next = r.pendingConfig
			end()
		}
	})
	err = s.Run(ctx)
	end()
	reads.Wait()
	if errors.Is(err, context.Canceled) {
		err = nil
	}
	return next, err
}

// logger writes to stderr as the configuration says. Its calls do not block if stderr does.
func (a *app) logger(l config.Log) *slog.Logger {
	direct := newLogger(a.logs.out, l)
	a.logs.setOnDropped(func(lines int) {
		direct.Error("dropped log lines because writing to stderr was blocked", "lines", lines)
	})
	return newLogger(a.logs, l)
}

func newLogger(w io.Writer, l config.Log) *slog.Logger {
	var level slog.Level
	if err := level.UnmarshalText([]byte(l.Level)); err != nil {
		level = slog.LevelInfo // Validate lets no other name through
	}
	options := &slog.HandlerOptions{Level: level}
	if l.Format == config.FormatJSON {
		return slog.New(slog.NewJSONHandler(sanitizeJSON(w), options))
	}
	return slog.New(slog.NewTextHandler(sanitizeText(w), options))
}
