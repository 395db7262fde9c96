package preflight

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"resilver/healing/node/datadir"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/mysql"
	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// checkStartsReadOnly checks that the rebuilt server would start read-only. Its option files, the clone's
// mysqld-auto.cnf (on MySQL) or the service manager must ensure that.
func (c *factCollector) checkStartsReadOnly() {
	if !c.isServerKnown() {
		return
	}

	reason, args, err := c.startsWritableReason()
	noDefaults := slices.Contains(args, "--no-defaults")
	switch {
	case err == nil && reason == "" && noDefaults:
		reason = "mysqld runs with --no-defaults"
	case err == nil && reason != "" && !noDefaults:
		reason, err = c.recheckInOptionFiles(reason)
		if reason != "" && c.serviceStartsReadOnly() {
			reason = ""
		}
	}

	if reason != "" {
		reason += ": resilver cannot make the rebuilt server start read-only"
	}
	c.facts.StartsReadOnly = policy.CheckResultOf(reason, err)
}

// serviceStartsReadOnly reports whether the service manager can start mysqld fully read-only. That is possible only on
// MariaDB, where read_only is enough. MySQL would need super_read_only too.
func (c *factCollector) serviceStartsReadOnly() bool {
	if c.facts.Self.Flavor != "mariadb" {
		return false
	}
	status, err := c.checker.Service.Status(c.ctx)
	return err == nil && status.SupportsReadOnlyStart
}

// recheckInOptionFiles returns "" if mysqld's option files and command line make it start read-only. Otherwise it
// returns writableReason, which is the running server's own explanation of why it would start writable.
//
// The files are read because writableReason may be wrong. It reflects the options of the last start, not the current
// files. Also, the server forgets how the read-only variable was set at its start once SET GLOBAL has changed it. A
// switchover or an external failover tool does that.
func (c *factCollector) recheckInOptionFiles(writableReason string) (string, error) {
	live := c.area.Live
	if live.Path == "" { // the datadir cannot be swapped, but the server may still start read-only
		dir, err := datadir.Inspect(c.facts.Self.Datadir)
		if err != nil {
			return writableReason, nil // the safety check staging-place reports the error
		}
		live = dir
	}

	commandLine, err := c.commandLine(live.UID, live.GID)
	if err != nil {
		return "", err
	}
	options, err := c.checker.Machine.OptionFiles(c.ctx, commandLine)
	if err != nil || sandbox.SetsReadOnly(append(options, commandLine.Args...)) {
		return "", err
	}
	return writableReason, nil
}

// startsWritableReason returns why mysqld would not start read-only, or "" if it would. It also returns mysqld's
// command-line arguments. It asks the running server, or uses the last recorded answer if the server is down.
func (c *factCollector) startsWritableReason() (reason string, args []string, err error) {
	if c.isDown() {
		return c.lastSeen.StartsWritableReason, c.lastSeen.CommandLine.Args, nil
	}

	reason, err = c.checker.Server.WhyNotReadOnlyAtStart(c.ctx)
	if err != nil {
		return reason, nil, err
	}
	args, err = c.checker.Arguments(c.ctx, c.facts.Self)
	return reason, args, err
}

// checkService checks that the service manager can stop and start this mysqld.
func (c *factCollector) checkService() {
	if c.isServerKnown() {
		c.facts.Service = policy.CheckResultOf(c.findServiceProblem())
	}
}

// findServiceProblem returns why the service manager could not stop and start the local mysqld for a rebuild. It
// returns "" if the service manager responds, can be used, and manages that mysqld's process, and if mysqld would find
// its encryption keys again.
func (c *factCollector) findServiceProblem() (problem string, err error) {
	status, err := c.checker.Service.Status(c.ctx)
	if err != nil {
		return "the service manager is unreachable (check that `resilver supervise` runs mysqld, or that mysql.service is correct): " + err.Error(), nil
	}
	if status.Outdated {
		return "`resilver supervise` runs an older release and would be unable to start mysqld after a rebuild: restart it, which also restarts mysqld", nil
	}
	if problem, err := c.checker.ServiceBlocker(c.ctx); err != nil || problem != "" {
		return problem, err
	}
	if c.isDown() { // there is no process to compare
		return "", nil
	}

	pid, err := c.checker.PID(c.ctx, c.facts.Self)
	if err != nil {
		return "", err
	}
	if !status.Running || (status.PID != 0 && status.PID != pid) {
		return fmt.Sprintf("the service manager (%s) does not manage the mysqld on %s (process %d): check whether mysql.socket points to a different instance",
			status.Managed, c.facts.Self.Datadir, pid), nil
	}
	return c.checker.WhyRestartLosesKeys(c.ctx, c.facts.Self, c.rejoin)
}

// cachedBlockers is a recent list of the sessions that would block taking the server offline. It is cached because a
// blocked rebuild is planned again every few seconds. The step that takes the server offline does not use the cache.
type cachedBlockers struct {
	at   time.Time
	list []mysql.Blocker
}

const blockersCacheTTL = 10 * time.Second

// listBlockers returns the sessions that would block taking the server offline, or whose backup that step would abort.
// The list is cached for blockersCacheTTL, but a manual rebuild always gets a new one.
func (c *factCollector) listBlockers() ([]mysql.Blocker, error) {
	c.checker.mu.Lock()
	cached := c.checker.blockers
	c.checker.mu.Unlock()
	if time.Since(cached.at) < blockersCacheTTL && !c.manual {
		return cached.list, nil
	}

	list, err := c.checker.Server.Blockers(c.ctx)
	if err != nil {
		return list, err
	}

	c.checker.mu.Lock()
	c.checker.blockers = cachedBlockers{at: time.Now(), list: list}
	c.checker.mu.Unlock()
	return list, nil
}

// checkOfflineBlockers records the sessions that would keep a rebuild from taking the server offline. Without this
// check, the rebuild would fail on them only after hours of cloning.
func (c *factCollector) checkOfflineBlockers() {
	// A primary is never taken offline, so it is spared the query.
	if !c.isServerKnown() || c.role.Role == state.RolePrimary {
		return
	}
	if c.isDown() {
		c.facts.OfflineBlockers.Checked = true
		return
	}

	blockers, err := c.listBlockers()
	var descriptions []string
	for _, blocker := range blockers {
		descriptions = append(descriptions, blocker.String())
		if blocker.ID != 0 {
			c.facts.OfflineBlockers.SessionIDs = append(c.facts.OfflineBlockers.SessionIDs, blocker.ID)
		}
	}
	c.facts.OfflineBlockers.CheckResult = policy.CheckResultOf(strings.Join(descriptions, "; "), err)
}
