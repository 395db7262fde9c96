package survey

import (
	"fmt"
	"slices"

	"resilver/healing/datadir"
	"resilver/healing/private"
	"resilver/watchdog"
)

// closed: the rebuilt server comes up closed, by its option files, by the
// copy's mysqld-auto.cnf where the engine has that, or else by its manager.
func (g *gathering) closed() {
	if !g.known() {
		return
	}
	const remedy = ": nothing would close the rebuilt server while it starts"
	why, args, err := g.boot()
	if err == nil && why != "" && !slices.Contains(args, "--no-defaults") {
		why, err = g.unlessFilesSay(why)
		if why != "" && g.managerCloses() {
			why = ""
		}
	}
	if err == nil && why != "" {
		g.f.Closed = watchdog.AnswerOf(why+remedy, nil)
		return
	}
	if err == nil && slices.Contains(args, "--no-defaults") {
		g.f.Closed = watchdog.AnswerOf("mysqld is run with --no-defaults"+remedy, nil)
		return
	}
	g.f.Closed = watchdog.AnswerOf("", err)
}

// managerCloses says that the manager starts the server as closed as it can be. On MySQL
// it does not: that takes super_read_only.
func (g *gathering) managerCloses() bool {
	if g.f.Self.Flavor != "mariadb" {
		return false
	}
	status, err := g.s.Service.Status(g.ctx)
	return err == nil && status.Closes
}

// unlessFilesSay is why, or nothing where the option files close the server at its next
// start. What it knows of them itself is from its last one, and hidden as soon as a
// statement has set the variable, as a planned switch does, and tools that fail over.
func (g *gathering) unlessFilesSay(why string) (string, error) {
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
	if err != nil || private.ReadOnly(append(options, program.Args...)) {
		return "", err
	}
	return why, nil
}

// boot is what keeps the next start from being read-only, and the options on
// the server's command line.
func (g *gathering) boot() (why string, args []string, err error) {
	if g.last != nil {
		return g.last.Opens, g.last.Program.Args, nil
	}
	if why, err = g.s.Server.StartsReadOnly(g.ctx); err == nil {
		args, err = g.s.Arguments(g.ctx, g.f.Self)
	}
	return why, args, err
}

// service: the manager answers, and the process it runs is the server.
func (g *gathering) service() {
	if !g.known() {
		return
	}
	status, err := g.s.Service.Status(g.ctx)
	if err != nil {
		g.f.Service = watchdog.AnswerOf("the manager of mysqld does not answer (is it run by `resilver supervise`, or is mysql.service right?): "+err.Error(), nil)
		return
	}
	if status.Outdated {
		g.f.Service = watchdog.AnswerOf("`resilver supervise` is of an earlier release, and could not start mysqld after a rebuild by this one: restart it, and mysqld with it", nil)
		return
	}
	if why, err := g.s.AtWork(g.ctx); err != nil || why != "" {
		g.f.Service = watchdog.AnswerOf(why, err)
		return
	}
	if g.last != nil { // that it does not run has been proven
		g.f.Service = watchdog.AnswerOf("", nil)
		return
	}
	pid, err := g.s.PID(g.ctx, g.f.Self)
	if err == nil && (!status.Running || (status.PID != 0 && status.PID != pid)) {
		g.f.Service = watchdog.AnswerOf(fmt.Sprintf("the manager of mysqld (%s) does not run the server on %s, which is process %d: is mysql.socket that of another one?", status.Managed, g.f.Self.Datadir, pid), nil)
		return
	}
	g.f.Service = watchdog.AnswerOf("", err)
}
