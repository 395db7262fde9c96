package preflight

import (
	"fmt"
	"slices"

	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/policy"
)

// checkStartsReadOnly: the rebuilt server comes up closed, by its option files, by the
// copy's mysqld-auto.cnf where the engine has that, or else by its manager.
func (g *factCollector) checkStartsReadOnly() {
	if !g.isServerKnown() {
		return
	}
	const remedy = ": resilver cannot make the rebuilt server start read-only"
	why, args, err := g.startsWritableReason()
	if err == nil && why != "" && !slices.Contains(args, "--no-defaults") {
		why, err = g.recheckInOptionFiles(why)
		if why != "" && g.serviceStartsReadOnly() {
			why = ""
		}
	}
	if err == nil && why != "" {
		g.facts.StartsReadOnly = policy.CheckResultOf(why+remedy, nil)
		return
	}
	if err == nil && slices.Contains(args, "--no-defaults") {
		g.facts.StartsReadOnly = policy.CheckResultOf("mysqld runs with --no-defaults"+remedy, nil)
		return
	}
	g.facts.StartsReadOnly = policy.CheckResultOf("", err)
}

// serviceStartsReadOnly says that the manager starts the server as closed as it can be. On MySQL
// it does not: that takes super_read_only.
func (g *factCollector) serviceStartsReadOnly() bool {
	if g.facts.Self.Flavor != "mariadb" {
		return false
	}
	status, err := g.checker.Service.Status(g.ctx)
	return err == nil && status.SupportsReadOnlyStart
}

// recheckInOptionFiles is why, or nothing where the option files close the server at its next
// start. What it knows of them itself is from its last one, and hidden as soon as a
// statement has set the variable, as a planned switch does, and tools that fail over.
func (g *factCollector) recheckInOptionFiles(why string) (string, error) {
	live := g.area.Live
	if live.Path == "" { // it is no place for an exchange, and may be closed all the same
		dir, err := datadir.Inspect(g.facts.Self.Datadir)
		if err != nil {
			return why, nil // guard staging-place says what is wrong with it
		}
		live = dir
	}
	program, err := g.commandLine(live.UID, live.GID)
	if err != nil {
		return "", err
	}
	options, err := g.checker.Machine.OptionFiles(g.ctx, program)
	if err != nil || sandbox.ReadOnly(append(options, program.Args...)) {
		return "", err
	}
	return why, nil
}

// startsWritableReason is what keeps the next start from being read-only, and the options on
// the server's command line.
func (g *factCollector) startsWritableReason() (why string, args []string, err error) {
	if g.lastSeen != nil {
		return g.lastSeen.StartsWritableReason, g.lastSeen.CommandLine.Args, nil
	}
	if why, err = g.checker.Server.StartsReadOnly(g.ctx); err == nil {
		args, err = g.checker.Arguments(g.ctx, g.facts.Self)
	}
	return why, args, err
}

// checkService: the manager answers, and the process it runs is the server.
func (g *factCollector) checkService() {
	if !g.isServerKnown() {
		return
	}
	status, err := g.checker.Service.Status(g.ctx)
	if err != nil {
		g.facts.Service = policy.CheckResultOf("the service manager is unreachable (check that `resilver supervise` runs mysqld, or that mysql.service is correct): "+err.Error(), nil)
		return
	}
	if status.Outdated {
		g.facts.Service = policy.CheckResultOf("`resilver supervise` runs an older release and would be unable to start mysqld after a rebuild: restart it, which also restarts mysqld", nil)
		return
	}
	if why, err := g.checker.ServiceBlocker(g.ctx); err != nil || why != "" {
		g.facts.Service = policy.CheckResultOf(why, err)
		return
	}
	if g.lastSeen != nil { // that it does not run has been proven
		g.facts.Service = policy.CheckResultOf("", nil)
		return
	}
	pid, err := g.checker.PID(g.ctx, g.facts.Self)
	if err == nil && (!status.Running || (status.PID != 0 && status.PID != pid)) {
		g.facts.Service = policy.CheckResultOf(fmt.Sprintf("the service manager (%s) does not manage the mysqld on %s (process %d): check whether mysql.socket points to a different instance", status.Managed, g.facts.Self.Datadir, pid), nil)
		return
	}
	g.facts.Service = policy.CheckResultOf("", err)
}
