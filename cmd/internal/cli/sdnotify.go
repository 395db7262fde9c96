package cli

import (
	"fmt"
	"log/slog"
	"net"
	"time"

	sd "github.com/coreos/go-systemd/v22/daemon"
)

// sdNotifier is the service manager that started this process, told over
// sd_notify(3) how it fares. Without one, all it does is nothing.
type sdNotifier struct {
	logger   *slog.Logger
	listener net.Listener // of HTTP, for the next sidecar of this process
	address  string
}

// ready says that every part of the sidecar runs. A watchdog that is shorter
// than the pace of the beats is lengthened.
func (m *sdNotifier) ready(pace time.Duration) {
	state := sd.SdNotifyReady
	given, err := sd.SdWatchdogEnabled(false)
	if err != nil {
		m.logger.Warn("cannot parse the service manager's watchdog settings", "error", err)
	}
	if least := 5 * pace; given > 0 && given < least {
		m.logger.Warn("WatchdogSec is too short for probe.interval; extending it", "given", given, "now", least)
		state += fmt.Sprintf("\nWATCHDOG_USEC=%d", least.Microseconds())
	}
	m.notify(state)
}

// heartbeat says that the loop goes round.
func (m *sdNotifier) heartbeat() { m.notify(sd.SdNotifyWatchdog) }

func (m *sdNotifier) stopping() { m.notify(sd.SdNotifyStopping) }

func (m *sdNotifier) notify(state string) {
	if _, err := sd.SdNotify(false, state); err != nil {
		m.logger.Debug("cannot notify the service manager", "state", state, "error", err)
	}
}
