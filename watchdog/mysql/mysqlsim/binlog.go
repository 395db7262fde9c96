package mysqlsim

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// binaryLog is the server's binary logs, of which it keeps a copy in memory.
type binaryLog struct {
	logs         []*logFile // oldest first; empty without log_bin
	file         appendFile // the newest log
	busy         bool       // a group commit or a rotation has the log to itself
	gtids        loggedGTIDs
	lastSequence uint64 // on MySQL, all of the server's own GTIDs up to this number are in use
}

type logFile struct {
	number   int
	previous loggedGTIDs
	entries  []logEntry
	size     int64
	closedAt time.Time
}

type logEntry struct {
	binlogfile.Transaction
	gtids loggedGTIDs // up to and including this one
}

// position is a place in the binary logs.
type position struct {
	Log    int // the file's number
	Offset int64
}

func (p position) compare(other position) int {
	return cmp.Or(cmp.Compare(p.Log, other.Log), cmp.Compare(p.Offset, other.Offset))
}

func (b *binaryLog) newest() *logFile { return b.logs[len(b.logs)-1] }

func (b *binaryLog) end() position {
	if len(b.logs) == 0 {
		return position{}
	}
	return position{b.newest().number, b.newest().size}
}

func (s *Server) format() binlogfile.Format {
	return binlogfile.Format{MariaDB: s.engine == MariaDB, ServerID: s.serverID(), Version: s.engine.Version()}
}

func (s *Server) logPath(number int) string {
	return fmt.Sprintf("%s.%06d", s.text("log_bin_basename"), number)
}

func (s *Server) logName(number int) string { return filepath.Base(s.logPath(number)) }

// findLog returns the index of the log with this name, or -1. The empty name means the oldest log.
func (s *Server) findLog(name string) int {
	return slices.IndexFunc(s.binlog.logs, func(log *logFile) bool { return name == "" || s.logName(log.number) == name })
}

// recoverBinlog reads the binary logs, finishes the commits that a crash has interrupted, and begins a new log.
func (s *Server) recoverBinlog() error {
	if !s.isOn("log_bin") {
		return nil
	}

	inUse := false
	paths := strings.Fields(string(s.readFile(s.text("log_bin_index"))))
	for i, path := range paths {
		content := s.readFile(path)
		if content == nil && i < len(paths)-1 {
			continue
		}
		decoded, err := binlogfile.Decode(content)
		if err != nil {
			return fmt.Errorf("read %s: %w", path, err)
		}
		if err := s.addDecodedLog(path, decoded, int64(len(content))); err != nil {
			return fmt.Errorf("read %s: %w", path, err)
		}
		inUse = decoded.InUse
	}

	if inUse {
		s.recoverCommits()
	}
	if len(s.binlog.logs) > 0 {
		s.binlog.gtids = *s.binlog.newest().gtidsAt(s.binlog.newest().size)
	}
	s.data.executed = s.data.executed.Union(s.binlog.gtids.set)
	s.beginLog(s.binlog.end().Log + 1)
	return nil
}

func (s *Server) addDecodedLog(path string, decoded binlogfile.Log, size int64) (err error) {
	log := &logFile{size: size, closedAt: s.startedAt}
	if log.number, err = strconv.Atoi(strings.TrimPrefix(filepath.Ext(path), ".")); err != nil {
		return err
	}
	if s.engine == MySQL {
		log.previous.set, err = parseMySQLSet(decoded.Previous)
	} else {
		log.previous.state, err = parseGTIDList(decoded.Previous)
	}
	gtids := log.previous
	for _, t := range decoded.Transactions {
		gtids.add(t)
		log.entries = append(log.entries, logEntry{t, gtids})
	}
	s.binlog.logs = append(s.binlog.logs, log)
	return err
}

// recoverCommits commits the transactions that are in the newest log, and not yet in the storage engine. A MariaDB that
// starts as a replica truncates them instead, because no replica may have acknowledged them.
func (s *Server) recoverCommits() {
	log := s.binlog.newest()
	first := slices.IndexFunc(log.entries, func(e logEntry) bool {
		return log.number == s.data.committed.Log && e.End > s.data.committed.Offset
	})

	switch {
	case first < 0:
	case strings.EqualFold(s.text("init_rpl_role"), "SLAVE"):
		s.logf("crash recovery truncates %d transactions", len(log.entries)-first)
		log.entries = log.entries[:first]
		log.size = s.data.committed.Offset
	default:
		s.logf("crash recovery commits %d transactions", len(log.entries)-first)
		for _, e := range log.entries[first:] {
			s.store(record{Transaction: &e.Transaction, Replicated: e.ServerID != s.serverID(), Committed: &position{log.number, e.End}})
		}
	}

	// MariaDB leaves a crashed log as it is.
	if s.engine == MySQL && len(log.entries) > 0 {
		log.size = log.entries[len(log.entries)-1].End
	}
	s.must(s.binlog.file.open(s, s.logPath(log.number), log.size))
	if s.engine == MySQL {
		s.closeBinlog(nil)
	}
}

// gtidsAt returns the GTIDs up to an offset.
func (log *logFile) gtidsAt(offset int64) *loggedGTIDs {
	count := sort.Search(len(log.entries), func(i int) bool { return log.entries[i].End > offset })
	if count == 0 {
		return &log.previous
	}
	return &log.entries[count-1].gtids
}

// beginLog creates a log and adds it to the index.
func (s *Server) beginLog(number int) {
	b := &s.binlog
	header := s.format().Header(b.gtids.String(), time.Now())
	s.must(b.file.open(s, s.logPath(number), 0))
	s.must(b.file.append(s, header, true))

	logs := append(slices.Clone(b.logs), &logFile{number: number, previous: b.gtids, size: int64(len(header))})
	s.writeIndex(logs)
	b.logs = logs
	s.store(record{Committed: new(b.end())})
	s.changed.Broadcast()
}

func (s *Server) writeIndex(logs []*logFile) {
	var index []byte
	for _, log := range logs {
		index = fmt.Appendln(index, s.indexEntry(s.logPath(log.number)))
	}
	s.replaceFile(s.text("log_bin_index"), index)
}

// indexEntry returns how an index file names a log.
func (s *Server) indexEntry(path string) string {
	return yesNo(filepath.Dir(path) == s.datadir, "./"+filepath.Base(path), path)
}

// closeBinlog appends a final event to the newest log, and clears its in-use flag.
func (s *Server) closeBinlog(finalEvent []byte) {
	b := &s.binlog
	if len(b.logs) == 0 {
		return
	}
	s.must(b.file.append(s, finalEvent, false))
	s.must(b.file.exclusively(s, func() error {
		if _, err := b.file.file.WriteAt([]byte{0}, binlogfile.InUseFlagOffset); err != nil {
			return err
		}
		return b.file.file.Sync()
	}))
	b.newest().size += int64(len(finalEvent))
	b.newest().closedAt = time.Now()
}

// withIdleBinlog calls change while no commit is between the binary log and the storage engine. The wait cannot be
// killed. It does nothing without log_bin.
func (s *Server) withIdleBinlog(change func()) {
	if !s.isOn("log_bin") {
		return
	}
	s.waitUntil(forever, func() bool { return !s.binlog.busy })
	s.binlog.busy = true
	s.waitUntil(forever, func() bool { return s.commits.finished == s.commits.logged })
	change()
	s.binlog.busy = false
	s.changed.Broadcast()
}

// rotateBinlog begins a new log, and purges the expired ones.
func (s *Server) rotateBinlog() {
	s.withIdleBinlog(func() {
		end := s.binlog.end()
		s.must(s.journal.sync(s)) // crash recovery reads only the newest log
		s.closeBinlog(s.format().Rotate(s.logName(end.Log+1), end.Offset, time.Now()))
		s.beginLog(end.Log + 1)

		if retention := s.seconds("binlog_expire_logs_seconds"); retention > 0 {
			s.purgeLogs(func(log *logFile) bool { return time.Since(log.closedAt) > retention })
		}
	})
}

// purgeLogs deletes the oldest logs while they match, except the newest one and those that a dump thread reads.
func (s *Server) purgeLogs(matches func(*logFile) bool) {
	logs := s.binlog.logs
	count := 0
	for count < len(logs)-1 && matches(logs[count]) {
		if slices.ContainsFunc(s.sessions, func(ss *session) bool { return ss.dump != nil && ss.dump.log == logs[count] }) {
			break
		}
		count++
	}
	if count == 0 {
		return
	}

	s.binlog.logs = logs[count:]
	s.writeIndex(logs[count:])
	for _, log := range logs[:count] {
		s.removeFile(s.logPath(log.number))
	}
}

// resetBinlog deletes all logs, and begins the first one after the given GTIDs.
func (s *Server) resetBinlog(previous loggedGTIDs) {
	s.withIdleBinlog(func() {
		for _, ss := range s.sessions {
			if ss.dump != nil {
				ss.kill()
			}
		}
		s.writeIndex(nil)
		for _, log := range s.binlog.logs {
			s.removeFile(s.logPath(log.number))
		}
		s.binlog.logs = nil
		s.binlog.gtids = previous
		s.binlog.lastSequence = 0
		s.semiSync.forgetPositions()
		s.beginLog(1)
	})
}

// resetBinaryLogs runs RESET MASTER or RESET BINARY LOGS AND GTIDS.
func (s *Server) resetBinaryLogs() {
	s.store(record{Executed: &gtidset.Set{}})
	s.resetBinlog(loggedGTIDs{})
}

// purgeBinaryLogs runs PURGE BINARY LOGS.
func (ss *session) purgeBinaryLogs(p *parser) error {
	s := ss.server
	if p.accept("BEFORE", "NOW", "(", ")") {
		s.withIdleBinlog(func() { s.purgeLogs(func(*logFile) bool { return true }) })
		return p.end()
	}
	if !p.accept("TO") {
		return p.unexpected()
	}

	index := s.findLog(p.name())
	if index < 0 {
		return sqlError(1373, "Target log not found in binlog index")
	}
	kept := s.binlog.logs[index].number
	s.withIdleBinlog(func() { s.purgeLogs(func(log *logFile) bool { return log.number < kept }) })
	return p.end()
}
