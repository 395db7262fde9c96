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

// milder looks for what a copy would not cure, or what needs none, though the error
// is one of missing data: files that mysqld may not read look as if they were gone, and
// a statement on a temporary table fails in any copy.
func (g *factCollector) milder() {
	if !g.f.Self.Reachable {
		return
	}
	fault := state.FromObservation(g.f.Self).Fault()
	if fault.ID == state.LostEvents && g.f.Primary != nil {
		g.f.IncidentLog = g.incidentLog()
	}
	if g.manual {
		return
	}
	if fault.Is(state.FileFault) {
		g.f.AlternativeFix = policy.CheckResultOf(g.unreadable())
	}
	if fault.ID == state.TableMissing && g.f.AlternativeFix.Problem == "" && g.f.Primary != nil {
		g.f.AlternativeFix = policy.CheckResultOf(g.temporary())
	}
}

// incidentLog returns the binary log with the LOST_EVENTS incident if a MariaDB primary is still writing it.
// MariaDB sends the incident to every replica that starts in that log, even at a later GTID.
func (g *factCollector) incidentLog() string {
	log, _, _ := strings.Cut(g.f.Primary.Report.Log, "@")
	if g.f.Self.Flavor != "mariadb" || log != g.f.Self.Source().Log {
		return ""
	}
	return log
}

// unreadable names a file of the datadir that mysqld may not read and write.
func (g *factCollector) unreadable() (string, error) {
	process, err := g.s.Find(g.ctx, g.f.Self)
	if err != nil {
		return "", err
	}
	defer process.Close()
	return foreignFile(g.f.Self.Datadir, process.UID)
}

// foreignFile is the first file below dir that is not the user's own to read and
// write, in words; empty for none.
func foreignFile(dir string, uid uint32) (found string, err error) {
	err = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil { // it was removed meanwhile
			return nil
		}
		st, ok := info.Sys().(*syscall.Stat_t)
		if !ok || uid == 0 || !entry.IsDir() && !holdsTable(entry.Name()) {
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

// holdsTable says that a file is one of an engine, and no note that a package has left
// beside them.
func holdsTable(name string) bool {
	return strings.HasPrefix(name, "ibdata") ||
		slices.Contains([]string{".ibd", ".frm", ".ibu", ".MYD", ".MYI", ".MAD", ".MAI"}, filepath.Ext(name))
}

// temporary says that the primary lacks the table of a statement too: then it was a
// temporary one, which no copy has, or is gone since.
func (g *factCollector) temporary() (string, error) {
	message := g.f.Self.Source().Applier.Message
	table := state.TableInError(message)
	if table == "" || !state.IsDMLStatementError(message) {
		return "", nil
	}
	objects, err := g.s.Peers.Objects(g.ctx, g.role.Primary)
	if err != nil || slices.Contains(objects, "table "+table) || slices.Contains(objects, "view "+table) {
		return "", err
	}
	return fmt.Sprintf("%[1]s also lacks %[2]s, so it may be a temporary table that %[3]s lost and a clone would not contain; run `resilver rebuild` on %[3]s once no session on %[1]s uses the table, and set binlog_format=ROW", g.role.Primary, table, g.s.Node), nil
}
