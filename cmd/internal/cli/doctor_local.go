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

// This file has the checks that doctor runs itself, without the sidecar.

// checkConfigFile checks the configuration and its certificates, as `resilver check-config` and `resilver run` do. It
// also returns the node's name if the configuration is valid.
func checkConfigFile(file string) (findings doctor.Findings, node string) {
	cfg, warnings, err := loadAndCheckConfig(file, (*config.Config).SecurityProblems)
	problems, hasProblems := errors.AsType[config.Problems](err)
	switch {
	case hasProblems:
		for _, p := range problems {
			findings.Fail("config", problemTextWithoutHint(p)+": the sidecar cannot start with this configuration", p.Hint)
		}
		return findings, ""
	case errors.Is(err, fs.ErrPermission):
		findings.Warn("config", "not checked: "+err.Error(), "run `resilver doctor` as root")
		return findings, ""
	case err != nil:
		findings.Fail("config", err.Error(), "run `resilver install` with this node's bundle to create it, or specify another file with --config FILE")
		return findings, ""
	}

	for _, warning := range warnings {
		findings.Warn("config", problemTextWithoutHint(warning), warning.Hint)
	}
	if len(findings) == 0 {
		findings.Pass("config", "%s is valid", file)
	}
	return append(findings, checkCertificates(cfg, time.Now())...), cfg.Node.Name
}

// checkCertificates checks when the node's certificate and its CA expire.
func checkCertificates(cfg *config.Config, now time.Time) (findings doctor.Findings) {
	files := cfg.Cluster.TLS
	expiry, err := peer.ReadExpiry(files.Cert, files.CA)
	if err != nil { // loadAndCheckConfig reports it
		return nil
	}

	renewal := admin.Renewal{
		Cluster:    cfg.Cluster.Name,
		FromSecret: files.Cert == files.Key && filepath.Base(files.Cert) == clustersecret.CertFile,
	}
	expiryByNode := map[string]state.CertificateExpiry{cfg.Node.Name: expiry}
	for _, warning := range admin.CertificateWarnings(expiryByNode, renewal, now) {
		if warning.Expired {
			findings.Fail("certificates", warning.Text, warning.Fix)
		} else {
			findings.Warn("certificates", warning.Text, warning.Fix)
		}
	}

	due := expiry.Due(now)
	if due.Node.IsZero() {
		findings.Pass("certificates", "%s is valid for %s", files.Cert, daysLeftText(expiry.Node.Sub(now)))
	}
	if due.CA.IsZero() && !expiry.CA.IsZero() {
		findings.Pass("certificates", "%s is valid for %s", files.CA, daysLeftText(expiry.CA.Sub(now)))
	}
	return findings
}

// checkStateDir tests whether state_dir is writable. doctor calls it if the sidecar does not respond, because a full
// disk may be the cause. It reports nothing if the directory does not exist yet, or if this user has no access to it.
func checkStateDir(configFile string) (findings doctor.Findings) {
	dir, _, err := config.LoadStateDir(configFile)
	if err != nil {
		return nil
	}

	probe := statedir.ProbeWrite(dir)
	if !errors.Is(probe.Err, fs.ErrNotExist) && !errors.Is(probe.Err, fs.ErrPermission) {
		findings.CheckStateDir(probe, false)
	}
	return findings
}

// problemTextWithoutHint formats a problem in the configuration file, and leaves out the hint on how to fix it.
func problemTextWithoutHint(p config.Problem) string {
	p.Hint = ""
	return p.String()
}

// checkSidecar returns the doctor findings about the sidecar process. sidecarErr is the error of doctor's request to
// the sidecar. If it is not nil, the result is a failure with the likely cause. Otherwise the check passes, with a
// warning if the sidecar's systemd unit does not start at boot.
func checkSidecar(ctx context.Context, sidecarErr error) (findings doctor.Findings) {
	unit, err := service.QueryUnitState(ctx, install.SidecarUnit)
	if err != nil {
		unit = service.UnitState{} // this host has no systemd
	}

	if sidecarErr != nil {
		problem, fix := explainNoResponse(sidecarErr, unit)
		findings.Fail("daemon", problem, fix)
		return findings
	}

	findings.Pass("daemon", "the sidecar responds")
	if unit.Active && !unit.Enabled {
		findings.Warn("daemon", install.SidecarUnit+" is not enabled to start at boot", "run `systemctl enable "+install.SidecarUnit+"`")
	}
	return findings
}

// checkFenceUnit returns a warning if the node has a virtual IP, but resilver-fence.service lacks the privileges to
// renew it. The address expires unless it is renewed, and that service does so while the sidecar is down. Nothing else
// reveals the problem in advance. file is the node's configuration file.
func checkFenceUnit(ctx context.Context, file string) (findings doctor.Findings) {
	cfg, err := config.LoadFile(file)
	if err != nil { // checkConfigFile reports it
		return nil
	}

	_, hasVirtualIP := cfg.VirtualIP()
	machine := install.Machine{Run: install.Run}
	if hasVirtualIP && machine.FenceCannotRenewVirtualIP(ctx) {
		findings.Warn("virtual-ip", "resilver-fence.service lacks CAP_NET_ADMIN or its drop-in virtual-ip.conf: with automatic failover, the virtual IP expires while the sidecar is down",
			"run `sudo resilver install` on "+cfg.Node.Name)
	}
	return findings
}

// explainNoResponse returns the likely reason why a request to the sidecar has failed with err, and the fix. unit is
// the state of the sidecar's systemd unit.
func explainNoResponse(err error, unit service.UnitState) (problem, fix string) {
	var adminErr *admin.Error
	var unreachable *admin.UnreachableError
	switch {
	case errors.As(err, &adminErr) && adminErr.Code == admin.CodeUsage: // the sidecar does not know the route
		return "the running sidecar is an older release than this binary",
			"run `systemctl restart resilver`; a rebuild in progress finishes first or resumes afterwards"
	case !errors.As(err, &unreachable):
		return "the sidecar does not respond: " + err.Error(), "see `journalctl -u resilver`"
	case errors.Is(err, fs.ErrPermission):
		return "cannot query the sidecar: " + unreachable.Socket + " is not accessible to this user", "run `resilver doctor` as root"
	case unit.Active:
		return fmt.Sprintf("%s is running, but no sidecar responds at %s", install.SidecarUnit, unreachable.Socket), "pass the path of admin.socket with --socket, or check `journalctl -u resilver` to see whether the sidecar is still starting"
	case unit.Known && !unit.Failed:
		return fmt.Sprintf("the sidecar is not running: %s is %s", install.SidecarUnit, unit.Text), "run `systemctl enable --now resilver`"
	case unit.Known:
		return fmt.Sprintf("the sidecar is not running: %s is %s", install.SidecarUnit, unit.Text), "find the cause with `journalctl -u resilver`, then run `systemctl restart resilver`"
	}
	return "the sidecar is not running: no response at " + unreachable.Socket, "start it with `resilver run`, or specify its socket with --socket"
}
