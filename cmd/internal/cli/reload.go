package cli

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"resilver/cmd/internal/sidecar"
	"resilver/config"
)

// reloader reads the configuration anew on SIGHUP. What may change while a sidecar runs
// does so at once; for the rest that sidecar ends in a quiet moment, and another one begins
// in this process.
type reloader struct {
	readConfig    func() (*config.Config, error)
	signals       <-chan os.Signal
	sidecar       reloadable
	logger        *slog.Logger
	pendingConfig *config.Config // by which another one is to begin; nil: none is
}

// reloadable is the sidecar that runs.
type reloadable interface {
	restartable
	// Reload takes in another file, and says whether that is all there is to do.
	Reload(*config.Config) bool
}

// loadSidecarConfig is the configuration that a daemon may run by.
func loadSidecarConfig(file string) (*config.Config, error) {
	cfg, err := config.LoadFile(file, sidecar.Check)
	if err != nil {
		return nil, &usageError{hintIfNotExist(err, missingConfigHint)}
	}
	if open := cfg.SecurityProblems(); len(open) > 0 {
		return nil, open
	}
	return cfg, nil
}

// notifySIGHUP are the signals by which the configuration is read anew.
func notifySIGHUP() (told <-chan os.Signal, stop func()) {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGHUP)
	return c, func() { signal.Stop(c) }
}

// awaitRestart returns true once the sidecar has ended for its next configuration, and false when
// ctx ends.
func (r *reloader) awaitRestart(ctx context.Context) bool {
	for said := ""; ; {
		var tick <-chan time.Time
		if r.pendingConfig != nil {
			why := r.sidecar.Retire()
			if why == "" {
				r.logger.Info("restarting the sidecar to apply the new configuration")
				return true
			}
			if why != said {
				r.logger.Info("postponing the configuration changes that need a sidecar restart", "for", why)
				said = why
			}
			tick = time.After(restartCheckInterval)
		}
		select {
		case <-ctx.Done():
			return false
		case <-r.signals:
			r.reload()
		case <-tick:
		}
	}
}

// reload reads the file. One that is not fit changes nothing.
func (r *reloader) reload() {
	cfg, err := r.readConfig()
	if err != nil {
		r.logger.Error("invalid configuration file; keeping the current configuration", "error", err)
		return
	}
	r.pendingConfig = cfg
	if r.sidecar.Reload(cfg) {
		r.pendingConfig = nil
		r.logger.Info("configuration reloaded")
	}
}
