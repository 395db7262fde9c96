package install

import (
	"context"
	"errors"
	"slices"
	"strings"

	"resilver/config"
	"resilver/healing/node/sandbox"
)

// This file makes sure that the kernel can confine the temporary mysqld that receives a clone. Without Landlock, that
// takes a mount namespace, and so CAP_SYS_ADMIN, which the sidecar gets only if the operator agrees.

const sysAdminDropIn = SidecarUnit + ".d/scattered.conf"

// checkKernelSandbox reports a problem if this MySQL version can be cloned only in a kernel sandbox, and the sidecar
// can use neither Landlock nor a mount namespace. The problem is an error if the installation needs a clone, and
// otherwise a note.
func (p *planner) checkKernelSandbox(ctx context.Context) error {
	// XtraBackup counts only if it is configured, not merely installed: it needs an account that resilver does not create.
	usesXtraBackup := p.Config != nil && slices.Contains(p.Config.Rebuild.Methods, config.MethodXtrabackup)
	if sandbox.CheckLandlock() == nil || usesXtraBackup {
		return nil
	}

	version, err := sandbox.VersionOf(ctx, p.Process.commandLine())
	if err != nil || strings.Contains(version, "MariaDB") || !sandbox.NeedsKernelSandbox(sandbox.VersionNumber(version)) {
		return err
	}

	problem := "MySQL " + version + " can be cloned only in a kernel sandbox, and this kernel lacks Landlock 2 (Linux 5.19). Fix: "
	switch {
	case sandbox.CheckBindMount() != nil:
		problem += "boot a newer kernel, because this one allows no mount namespace either"
	case p.NoSystemd, p.GrantSysAdmin, p.exists(unitDir + sysAdminDropIn):
		return nil
	default:
		problem += "add --grant-sys-admin to this command, which gives the sidecar CAP_SYS_ADMIN so that it can use a mount namespace; or boot a newer kernel"
	}

	return p.reportCloneObstacle(errors.New(problem))
}

// planSysAdmin plans to write the systemd drop-in that grants the sidecar CAP_SYS_ADMIN, if the operator allows it and
// the node needs it. It keeps an existing drop-in, to which the operator may have added paths.
func (p *planner) planSysAdmin(ctx context.Context) error {
	if !p.GrantSysAdmin || p.NoSystemd || p.exists(unitDir+sysAdminDropIn) {
		return nil
	}
	if p.Server != nil && !p.Server.needsSysAdmin() {
		p.Notes = append(p.Notes, "--grant-sys-admin is ignored, because this node does not need it")
		return nil
	}

	text, err := renderShippedUnit(sysAdminDropIn, p.binaryPath)
	if err != nil {
		return err
	}
	return p.planUnitFiles(ctx, []file{{unitDir + sysAdminDropIn, 0o644, text}}, SidecarUnit)
}

// needsSysAdmin reports whether the sidecar may need CAP_SYS_ADMIN, in order to create a mount namespace for a clone.
// That is the case on MySQL if the kernel's Landlock sandbox is unavailable, or if innodb_directories is set.
func (s *Server) needsSysAdmin() bool {
	return !s.isMariaDB() && (sandbox.CheckLandlock() != nil || s.Paths["innodb_directories"] != "")
}
