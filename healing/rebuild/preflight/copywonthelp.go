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

// checkAlternativeFix looks for what a copy would not cure, or what needs none, though the error
// is one of missing data: files that mysqld may not read look as if they were gone, and
// a statement on a temporary table fails in any copy.
func (g *factCollector) checkAlternativeFix() {
	if !g.facts.Self.Reachable {
		return
	}
	fault := state.FromObservation(g.facts.Self).Fault()
	if fault.ID == state.LostEvents && g.facts.Primary != nil {
		g.facts.IncidentLog = g.incidentLog()
	}
	if g.manual {
		return
	}
	if fault.Is(state.FileFault) {
		g.facts.AlternativeFix = policy.CheckResultOf(g.checkFilePermissions())
	}
	if fault.ID == state.TableMissing && g.facts.AlternativeFix.Problem == "" && g.facts.Primary != nil {
		g.facts.AlternativeFix = policy.CheckResultOf(g.checkTemporaryTable())
	}
}

// incidentLog returns the binary log with the LOST_EVENTS incident if a MariaDB primary is still writing it.
// MariaDB sends the incident to every replica that starts in that log, even at a later GTID.
func (g *factCollector) incidentLog() string {
	log, _, _ := strings.Cut(g.facts.Primary.Report.Log, "@")
	if g.facts.Self.Flavor != "mariadb" || log != g.facts.Self.Source().Log {
		return ""
	}
	return log
}

// checkFilePermissions names a file of the datadir that mysqld may not read and write.
func (g *factCollector) checkFilePermissions() (string, error) {
	process, err := g.checker.Find(g.ctx, g.facts.Self)
	if err != nil {
		return "", err
	}
	defer process.Close()
	return findInaccessibleFile(g.facts.Self.Datadir, process.UID)
}

// findInaccessibleFile is the first file below dir that is not the user's own to read and
// write, in words; empty for none.
func findInaccessibleFile(dir string, uid uint32) (found string, err error) {
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil { // it was removed meanwhile
			return nil
		}
		st, ok := info.Sys().(*syscall.Stat_t)
		if !ok || uid == 0 || !entry.IsDir() && !isTableFile(entry.Name()) {
			return nil
		}
		if entry.Name() == "lost+found" {
			return fs.SkipDir
		}
		if st.Uid != uid || info.Mode()&0o600 != 0o600 {
			found = fmt.Sprintf("%s belongs to user %d with mode %v, but mysqld runs as user %d: fix the ownership with `chown -R`, then run START REPLICA", path, st.Uid, info.Mode().Perm(), uid)
			return fs.SkipAll
		}
		return nil
	})
	return found, err
}

// isTableFile says that a file is one of an engine, and no note that a package has left
// beside them.
func isTableFile(name string) bool {
	return strings.HasPrefix(name, "ibdata") ||
		slices.Contains([]string{".ibd", ".frm", ".ibu", ".MYD", ".MYI", ".MAD", ".MAI"}, filepath.Ext(name))
}

// checkTemporaryTable says that the primary lacks the table of a statement too: then it was a
// temporary one, which no copy has, or is gone since.
func (g *factCollector) checkTemporaryTable() (string, error) {
	message := g.facts.Self.Source().Applier.Message
	table := state.TableInError(message)
	if table == "" || !state.IsDMLStatementError(message) {
		return "", nil
	}
	objects, err := g.checker.Peers.Objects(g.ctx, g.role.Primary)
	if err != nil || slices.Contains(objects, "table "+table) || slices.Contains(objects, "view "+table) {
		return "", err
	}
	return fmt.Sprintf("%[1]s also lacks %[2]s, so it may be a temporary table that %[3]s lost and a clone would not contain; run `resilver rebuild` on %[3]s once no session on %[1]s uses the table, and set binlog_format=ROW", g.role.Primary, table, g.checker.Node), nil
}
