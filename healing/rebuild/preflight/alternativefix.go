package preflight

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"resilver/watchdog/policy"
	"resilver/watchdog/state"
)

// checkAlternativeFix records advice in c.facts.AlternativeFix if a clone is the wrong fix for this replica's fault. It
// knows two such faults. A table may seem missing only because mysqld cannot read its files. Or a statement may have
// failed on a lost temporary table, which a clone would lack too. A manual rebuild gets no such advice. For any rebuild
// after a LOST_EVENTS incident, it also sets c.facts.IncidentLog.
func (c *factCollector) checkAlternativeFix() {
	if !c.facts.Self.Reachable {
		return
	}

	fault := state.FromObservation(c.facts.Self).Fault()
	if fault.ID == state.LostEvents && c.facts.Primary != nil {
		c.facts.IncidentLog = c.incidentLog()
	}
	if c.manual {
		return
	}

	if fault.Is(state.FileFault) {
		c.facts.AlternativeFix = policy.CheckResultOf(c.checkFilePermissions())
	}
	if fault.ID == state.TableMissing && c.facts.AlternativeFix.Problem == "" && c.facts.Primary != nil {
		c.facts.AlternativeFix = policy.CheckResultOf(c.checkTemporaryTable())
	}
}

// incidentLog returns the name of the primary's binary log in which this replica has met a LOST_EVENTS incident, if the
// primary is still writing that log. Otherwise, and always on MySQL, it returns "". MariaDB sends the incident to every
// replica that starts in that log, even at a later GTID.
func (c *factCollector) incidentLog() string {
	log, _, _ := strings.Cut(c.facts.Primary.Report.Log, "@")
	if c.facts.Self.Flavor != "mariadb" || log != c.facts.Self.Source().Log {
		return ""
	}
	return log
}

// checkFilePermissions describes a file in the datadir that mysqld cannot read and write, or returns "".
func (c *factCollector) checkFilePermissions() (string, error) {
	process, err := c.checker.Find(c.ctx, c.facts.Self)
	if err != nil {
		return "", err
	}
	defer process.Close()
	return findInaccessibleFile(c.facts.Self.Datadir, process.UID)
}

// findInaccessibleFile searches dir for a directory or table file that mysqld, running as user uid, may be unable to
// use. That is one with another owner, or without read and write permission for its owner. It returns a message about
// the first one, or "" if there is none.
func findInaccessibleFile(dir string, uid uint32) (problem string, err error) {
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil { // the file has just been removed
			return nil
		}

		stat, ok := info.Sys().(*syscall.Stat_t)
		neededByMysqld := entry.IsDir() || isTableFile(entry.Name())
		if !ok || uid == 0 || !neededByMysqld {
			return nil
		}
		if entry.Name() == "lost+found" {
			return fs.SkipDir
		}

		if stat.Uid != uid || info.Mode()&0o600 != 0o600 {
			problem = fmt.Sprintf("%s belongs to user %d with mode %v, but mysqld runs as user %d: fix the ownership with `chown -R`, then run START REPLICA",
				path, stat.Uid, info.Mode().Perm(), uid)
			return fs.SkipAll
		}
		return nil
	})
	return problem, err
}

// isTableFile reports whether a file belongs to a storage engine, unlike the marker files that packages leave in a
// datadir.
func isTableFile(name string) bool {
	return strings.HasPrefix(name, "ibdata") ||
		slices.Contains([]string{".ibd", ".frm", ".ibu", ".MYD", ".MYI", ".MAD", ".MAI"}, filepath.Ext(name))
}

// checkTemporaryTable returns advice if the applier has failed on a DML statement whose table the primary lacks too.
// That table was temporary, or has been dropped since, so a clone would not contain it.
func (c *factCollector) checkTemporaryTable() (advice string, err error) {
	message := c.facts.Self.Source().Applier.Message
	table := state.TableInError(message)
	if table == "" || !state.IsDMLStatementError(message) {
		return "", nil
	}

	objects, err := c.checker.Peers.Objects(c.ctx, c.role.Primary)
	if err != nil || slices.Contains(objects, "table "+table) || slices.Contains(objects, "view "+table) {
		return "", err
	}
	return fmt.Sprintf("%[1]s also lacks %[2]s, so it may be a temporary table that %[3]s lost and a clone would not contain; run `resilver rebuild` on %[3]s once no session on %[1]s uses the table, and set binlog_format=ROW",
		c.role.Primary, table, c.checker.Node), nil
}
