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

// reloader reloads the configuration file on SIGHUP. The running sidecar applies some settings immediately. For the
// others, the reloader retires the sidecar as soon as it is idle, and a new sidecar starts in the same process.
type reloader struct {
	readConfig    func() (*config.Config, error)
	signals       <-chan os.Signal
	sidecar       reloadable
	logger        *slog.Logger
	pendingConfig *config.Config // the next sidecar's configuration, or nil if no restart is needed
}

// reloadable is the part of the running sidecar that the reloader needs.
type reloadable interface {
	restartable
	// Reload applies the settings that can change at runtime. It returns false if other changes need a restart.
	Reload(*config.Config) bool
}

// loadSidecarConfig loads a configuration file, and refuses one that is invalid or insecure.
func loadSidecarConfig(file string) (*config.Config, error) {
	cfg, err := config.LoadFile(file, sidecar.CheckConfig)
	if err != nil {
		return nil, &usageError{hintIfNotExist(err, missingConfigHint)}
	}
	if problems := cfg.SecurityProblems(); len(problems) > 0 {
		return nil, problems
	}
	return cfg, nil
}

// notifySIGHUP returns a channel that receives SIGHUP until stop is called.
func notifySIGHUP() (signals <-chan os.Signal, stop func()) {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGHUP)
	return c, func() { signal.Stop(c) }
}

// awaitRestart reloads the configuration on each SIGHUP, until a change needs a restart of the sidecar. It then calls
// Retire until that succeeds, which means that the sidecar is idle and will start no new work, and returns true. The
// caller must then start a new sidecar with r.pendingConfig. awaitRestart returns false when ctx is cancelled.
func (r *reloader) awaitRestart(ctx context.Context) bool {
	lastLogged := ""
	for {
		var retryRetire <-chan time.Time
		if r.pendingConfig != nil {
			busyReason := r.sidecar.Retire()
			if busyReason == "" {
				r.logger.Info("restarting the sidecar to apply the new configuration")
				return true
			}
			if busyReason != lastLogged {
				r.logger.Info("postponing the configuration changes that need a sidecar restart", "for", busyReason)
				lastLogged = busyReason
			}
			retryRetire = time.After(restartCheckInterval)
		}

		select {
		case <-ctx.Done():
			return false
		case <-r.signals:
			r.reload()
		case <-retryRetire:
		}
	}
}

// reload reads the configuration file, and applies the settings that can change at runtime. If a change needs a restart
// of the sidecar, it stores the new configuration in r.pendingConfig for that restart. If the file is invalid, it logs
// the error and changes nothing.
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
