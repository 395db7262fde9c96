package preflight

import (
	"fmt"
	"slices"

	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/policy"
)

// closed: the rebuilt server comes up closed, by its option files, by the
// copy's mysqld-auto.cnf where the engine has that, or else by its manager.
func (g *factCollector) closed() {
	if !g.known() {
		return
	}
	const remedy = ": resilver cannot make the rebuilt server start read-only"
	why, args, err := g.boot()
	if err == nil && why != "" && !slices.Contains(args, "--no-defaults") {
		why, err = g.unlessFilesSay(why)
		if why != "" && g.managerCloses() {
			why = ""
		}
	}
	if err == nil && why != "" {
		g.f.StartsReadOnly = policy.CheckResultOf(why+remedy, nil)
		return
	}
	if err == nil && slices.Contains(args, "--no-defaults") {
		g.f.StartsReadOnly = policy.CheckResultOf("mysqld runs with --no-defaults"+remedy, nil)
		return
	}
	g.f.StartsReadOnly = policy.CheckResultOf("", err)
}

// managerCloses says that the manager starts the server as closed as it can be. On MySQL
// it does not: that takes super_read_only.
func (g *factCollector) managerCloses() bool {
	if g.f.Self.Flavor != "mariadb" {
		return false
	}
	status, err := g.s.Service.Status(g.ctx)
	return err == nil && status.SupportsReadOnlyStart
}

// unlessFilesSay is why, or nothing where the option files close the server at its next
// start. What it knows of them itself is from its last one, and hidden as soon as a
// statement has set the variable, as a planned switch does, and tools that fail over.
func (g *factCollector) unlessFilesSay(why string) (string, error) {
	live := g.at.Live
	if live.Path == "" { // it is no place for an exchange, and may be closed all the same
		dir, err := datadir.Inspect(g.f.Self.Datadir)
		if err != nil {
			return why, nil // guard staging-place says what is wrong with it
		}
		live = dir
	}
	program, err := g.program(live.UID, live.GID)
	if err != nil {
		return "", err
	}
	options, err := g.s.Machine.OptionFiles(g.ctx, program)
	if err != nil || sandbox.ReadOnly(append(options, program.Args...)) {
		return "", err
	}
	return why, nil
}

// boot is what keeps the next start from being read-only, and the options on
// the server's command line.
func (g *factCollector) boot() (why string, args []string, err error) {
	if g.last != nil {
		return g.last.StartsWritableReason, g.last.CommandLine.Args, nil
	}
	if why, err = g.s.Server.StartsReadOnly(g.ctx); err == nil {
		args, err = g.s.Arguments(g.ctx, g.f.Self)
	}
	return why, args, err
}

// service: the manager answers, and the process it runs is the server.
func (g *factCollector) service() {
	if !g.known() {
		return
	}
	status, err := g.s.Service.Status(g.ctx)
	if err != nil {
		g.f.Service = policy.CheckResultOf("the service manager is unreachable (check that `resilver supervise` runs mysqld, or that mysql.service is correct): "+err.Error(), nil)
		return
	}
	if status.Outdated {
		g.f.Service = policy.CheckResultOf("`resilver supervise` runs an older release and would be unable to start mysqld after a rebuild: restart it, which also restarts mysqld", nil)
		return
	}
	if why, err := g.s.ServiceBlocker(g.ctx); err != nil || why != "" {
		g.f.Service = policy.CheckResultOf(why, err)
		return
	}
	if g.last != nil { // that it does not run has been proven
		g.f.Service = policy.CheckResultOf("", nil)
		return
	}
	pid, err := g.s.PID(g.ctx, g.f.Self)
	if err == nil && (!status.Running || (status.PID != 0 && status.PID != pid)) {
		g.f.Service = policy.CheckResultOf(fmt.Sprintf("the service manager (%s) does not manage the mysqld on %s (process %d): check whether mysql.socket points to a different instance", status.Managed, g.f.Self.Datadir, pid), nil)
		return
	}
	g.f.Service = policy.CheckResultOf("", err)
}
