package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"resilver/cmd/internal/clustersecret"
	"resilver/cmd/internal/install"
	"resilver/config"
	"resilver/gossip/peer"
	"resilver/healing/node/service"
	"resilver/watchdog/admin"
	"resilver/watchdog/doctor"
	"resilver/watchdog/state"
	"resilver/watchdog/sys/statedir"
)

// What doctor finds without the daemon.

// checkConfigFile checks the configuration and its certificates, as check-config does
// and run.
func checkConfigFile(file string) (f doctor.Findings, node string) {
	cfg, warnings, err := loadAndCheckConfig(file, (*config.Config).SecurityProblems)
	switch problems, judged := errors.AsType[config.Problems](err); {
	case judged:
		for _, p := range problems {
			f.Fail("config", problemText(p)+": the sidecar cannot start with this configuration", p.Hint)
		}
		return f, ""
	case errors.Is(err, fs.ErrPermission):
		f.Warn("config", "not checked: "+err.Error(), "run `resilver doctor` as root")
		return f, ""
	case err != nil:
		f.Fail("config", err.Error(), "run `resilver install` with this node's bundle to create it, or specify another file with --config FILE")
		return f, ""
	}
	for _, w := range warnings {
		f.Warn("config", problemText(w), w.Hint)
	}
	if len(f) == 0 {
		f.Pass("config", "%s is valid", file)
	}
	return append(f, checkCertificates(cfg, time.Now())...), cfg.Node.Name
}

// checkCertificates checks when the node's certificate and its CA expire.
func checkCertificates(cfg *config.Config, now time.Time) (f doctor.Findings) {
	files := cfg.Cluster.TLS
	expiry, err := peer.ReadExpiry(files.Cert, files.CA)
	if err != nil { // loadAndCheckConfig reports it
		return nil
	}

	renewal := admin.Renewal{Cluster: cfg.Cluster.Name, FromSecret: files.Cert == files.Key && filepath.Base(files.Cert) == clustersecret.CertFile}
	for _, w := range admin.CertificateWarnings(map[string]state.CertificateExpiry{cfg.Node.Name: expiry}, renewal, now) {
		if w.Expired {
			f.Fail("certificates", w.Text, w.Fix)
		} else {
			f.Warn("certificates", w.Text, w.Fix)
		}
	}

	due := expiry.Due(now)
	if due.Node.IsZero() {
		f.Pass("certificates", "%s is valid for %s", files.Cert, daysLeftText(expiry.Node.Sub(now)))
	}
	if due.CA.IsZero() && !expiry.CA.IsZero() {
		f.Pass("certificates", "%s is valid for %s", files.CA, daysLeftText(expiry.CA.Sub(now)))
	}
	return f
}

// checkStateDir stands in for a daemon that gives no answer: a full disk may be why. A
// directory that is not made yet, or closed to this user, tells nothing.
func checkStateDir(file string) (f doctor.Findings) {
	dir, _, err := config.LoadStateDir(file)
	if err != nil {
		return nil
	}
	if room := statedir.ProbeWrite(dir); !errors.Is(room.Err, fs.ErrNotExist) && !errors.Is(room.Err, fs.ErrPermission) {
		f.StateDir(room, false)
	}
	return f
}

// problemText is a problem without its cure.
func problemText(p config.Problem) string {
	p.Hint = ""
	return p.String()
}

// checkSidecar says why the daemon gave no answer, and whether it starts with the
// machine where it did.
func checkSidecar(ctx context.Context, silence error) (f doctor.Findings) {
	unit, err := service.StateOf(ctx, install.SidecarUnit)
	if err != nil {
		unit = service.UnitState{} // no systemd here
	}
	if silence != nil {
		text, cure := explainNoResponse(silence, unit)
		f.Fail("daemon", text, cure)
		return f
	}
	f.Pass("daemon", "the sidecar responds")
	if unit.Active && !unit.Enabled {
		f.Warn("daemon", install.SidecarUnit+" is not enabled to start at boot", "run `systemctl enable "+install.SidecarUnit+"`")
	}
	return f
}

// checkFenceUnit warns if the fence process could not keep the virtual IP while the sidecar is down. Nothing else
// shows that before it happens.
func checkFenceUnit(ctx context.Context, file string) (f doctor.Findings) {
	cfg, err := config.LoadFile(file)
	if err != nil { // checkConfigFile reports it
		return nil
	}

	machine := install.Machine{Run: install.Run}
	if _, isSet := cfg.VirtualIP(); isSet && machine.FenceCannotRenewVirtualIP(ctx) {
		f.Warn("virtual-ip", "resilver-fence.service lacks CAP_NET_ADMIN or its drop-in virtual-ip.conf: with automatic failover, the virtual IP expires while the sidecar is down",
			"run `sudo resilver install` on "+cfg.Node.Name)
	}
	return f
}

// explainNoResponse says why there is no answer, and what ends that.
func explainNoResponse(err error, unit service.UnitState) (text, cure string) {
	var no *admin.Error
	var away *admin.UnreachableError
	switch {
	case errors.As(err, &no) && no.Code == admin.CodeUsage:
		return "the running sidecar is an older release than this binary", "run `systemctl restart resilver`; a rebuild in progress finishes first or resumes afterwards"
	case !errors.As(err, &away):
		return "the sidecar does not respond: " + err.Error(), "see `journalctl -u resilver`"
	case errors.Is(err, fs.ErrPermission):
		return "cannot query the sidecar: " + away.Socket + " is not accessible to this user", "run `resilver doctor` as root"
	case unit.Active:
		return fmt.Sprintf("%s is running, but no sidecar responds at %s", install.SidecarUnit, away.Socket), "pass the path of admin.socket with --socket, or check `journalctl -u resilver` to see whether the sidecar is still starting"
	case unit.Known && !unit.Failed:
		return fmt.Sprintf("the sidecar is not running: %s is %s", install.SidecarUnit, unit.Text), "run `systemctl enable --now resilver`"
	case unit.Known:
		return fmt.Sprintf("the sidecar is not running: %s is %s", install.SidecarUnit, unit.Text), "find the cause with `journalctl -u resilver`, then run `systemctl restart resilver`"
	}
	return "the sidecar is not running: no response at " + away.Socket, "start it with `resilver run`, or specify its socket with --socket"
}
