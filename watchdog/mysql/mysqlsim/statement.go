package mysqlsim

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"resilver/watchdog/mysql/mysqlsim/binlogfile"
	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// firstWord returns the keyword with which a statement begins, in upper case.
func firstWord(text string) string {
	text = strings.TrimLeft(text, "( \t\n")
	if end := strings.IndexAny(text, "( \t\n;@*"); end >= 0 {
		text = text[:end]
	}
	return strings.ToUpper(text)
}

// changesState reports whether a statement can change more than its own session.
func changesState(text string) bool {
	switch firstWord(text) {
	case "SELECT", "WITH", "SHOW", "DO", "USE", "BEGIN", "SAVEPOINT", "ROLLBACK", "RELEASE", "CHECKSUM":
		return false
	case "START":
		return !strings.HasPrefix(strings.ToUpper(text), "START TRANSACTION")
	case "SET":
		return setsGlobal(text)
	}
	return true
}

func (ss *session) execute(text string) (reply, error) {
	if ss.server.engine == MariaDB && strings.Contains(text, "FROM mysql.help_relation WHERE FALSE FOR UPDATE") && firstWord(text) == "SELECT" {
		return reply{}, ss.write(func() error { return nil }) // it needs the same locks as a write
	}
	if word := firstWord(text); word == "SELECT" || word == "WITH" {
		result, err := sqleval.Select(text, ss)
		return reply{Result: result}, err
	}

	p, err := newParser(text)
	switch {
	case err != nil:
		return reply{}, err
	case p.accept("SHOW"):
		return ss.show(p)
	case ss.server.engine == MariaDB && p.accept("SET", "STATEMENT"):
		return ss.setStatement(p)
	}

	run := ss.sessionStatement(p)
	if run == nil {
		if run = ss.adminStatement(p); run == nil {
			return ss.dataStatement(p)
		}
		if !ss.account.isAdmin() {
			return reply{}, errNeedsSuper
		}
	}
	return reply{}, run(p)
}

// handler runs a statement whose first words have been consumed.
type handler func(*parser) error

// plain returns the handler of a statement that has no further words.
func plain(run func()) handler {
	return func(p *parser) error {
		err := p.end()
		if err == nil {
			run()
		}
		return err
	}
}

// sessionStatement recognises the statements that every account may run, or returns nil.
func (ss *session) sessionStatement(p *parser) handler {
	switch {
	case p.accept("SET"):
		return ss.set
	case p.accept("BEGIN"), p.accept("START", "TRANSACTION"):
		return ss.startTransaction
	case p.accept("COMMIT"):
		return func(*parser) error { return ss.commit() }
	case p.accept("ROLLBACK", "TO", "SAVEPOINT"), p.accept("ROLLBACK", "TO"):
		return func(p *parser) error { return ss.rollBackTo(p.name()) }
	case p.accept("ROLLBACK"):
		return plain(ss.endTransaction)
	case p.accept("SAVEPOINT"):
		name := p.name()
		return plain(func() { ss.setSavepoint(name) })
	case p.accept("USE"):
		name := p.name()
		return plain(func() { ss.schema = name })
	case p.accept("UNLOCK", "TABLES"):
		return plain(ss.releaseReadLock)
	case p.accept("DO"):
		return func(p *parser) error {
			_, err := sqleval.Eval(p.rest(), ss)
			return err
		}
	}
	return nil
}

// adminStatement recognises the statements that need privileges, or returns nil.
func (ss *session) adminStatement(p *parser) handler {
	s := ss.server
	switch {
	case p.accept("CREATE|ALTER|DROP", "USER"), p.accept("GRANT|REVOKE"):
		return func(p *parser) error { return ss.accountStatement(p.text) }
	case p.accept("KILL"):
		return ss.killStatement
	case p.accept("FLUSH"):
		return ss.flush
	case p.accept("PURGE", "BINARY", "LOGS"):
		return ss.purgeBinaryLogs
	case p.accept("SHUTDOWN"):
		return plain(func() {
			ss.committed = true // the shutdown waits for the reply
			s.spawn(s.shutDown)
		})
	}
	if run := ss.replicationStatement(p); run != nil {
		return run
	}
	return pick(s.engine, ss.mysqlStatement, ss.mariadbStatement)(p)
}

func (ss *session) mysqlStatement(p *parser) handler {
	switch {
	case p.accept("RESET", "BINARY", "LOGS", "AND", "GTIDS"):
		return plain(ss.server.resetBinaryLogs)
	case p.accept("RESET", "PERSIST"):
		return ss.resetPersist
	case p.accept("LOCK", "INSTANCE", "FOR", "BACKUP"):
		return plain(func() { ss.backupStage = stageBlockDDL })
	case p.accept("UNLOCK", "INSTANCE"):
		return plain(func() { ss.backupStage = stageNone })
	case p.accept("INSTALL", "PLUGIN"):
		return ss.installPlugin
	case p.accept("CLONE", "INSTANCE", "FROM"):
		return ss.cloneInstance
	}
	return nil
}

func (ss *session) mariadbStatement(p *parser) handler {
	switch {
	case p.accept("RESET", "MASTER"):
		return plain(ss.server.resetBinaryLogs)
	case p.accept("BACKUP", "STAGE"):
		return ss.backupStageStatement
	}
	return nil
}

func (ss *session) killStatement(p *parser) error {
	s := ss.server
	byQueryID := s.engine == MariaDB && p.accept("QUERY", "ID")
	onlyQuery := byQueryID || p.accept("QUERY")
	p.accept("CONNECTION")
	id, err := strconv.ParseUint(p.name(), 10, 64)
	if err != nil {
		return unknown("KILL without a number")
	}

	i := slices.IndexFunc(s.sessions, func(other *session) bool {
		if byQueryID {
			return other.queryID == id && other.command == "Query"
		}
		return other.id == id
	})
	switch {
	case i < 0 && byQueryID:
		return sqlError(1957, "Unknown query id: %d", id)
	case i < 0:
		return sqlError(1094, "Unknown thread id: %d", id)
	case onlyQuery && s.sessions[i].command == "Query":
		s.sessions[i].interrupt()
	case !onlyQuery:
		s.sessions[i].kill()
	}
	return nil
}

func (ss *session) flush(p *parser) error {
	local := p.accept("LOCAL|NO_WRITE_TO_BINLOG")
	switch {
	case p.accept("TABLES", "WITH", "READ", "LOCK"):
		return ss.takeReadLock()
	case p.accept("BINARY", "LOGS"), p.accept("LOGS"):
		return plain(ss.server.rotateBinlog)(p)
	case p.accept("ERROR|ENGINE", "LOGS"), p.accept("PRIVILEGES|TABLES"), p.accept("QUERY", "CACHE"):
		if err := p.end(); err != nil || local || !ss.writesBinlog() {
			return err
		}
		return ss.commitTransaction(binlogfile.Transaction{Statement: p.text}) // also on a read-only server
	}
	return p.unexpected()
}

// pluginNames are MySQL's plugins, by library.
var pluginNames = map[string]string{
	"mysql_clone.so":      "clone",
	"auth_socket.so":      "auth_socket",
	"semisync_source.so":  "rpl_semi_sync_source",
	"semisync_replica.so": "rpl_semi_sync_replica",
}

func (ss *session) installPlugin(p *parser) error {
	s := ss.server
	name := p.name()
	p.accept("SONAME")
	library := p.name()
	s.counters["Com_install_plugin"]++
	if pluginNames[library] != name {
		return unknown("the plugin %s", name)
	}

	return ss.writeDDL(func() error {
		if s.plugins[name] != "" {
			return sqlError(1125, "Function '%s' already exists", name)
		}
		installed := maps.Clone(s.data.installed)
		installed[name] = library
		s.store(record{Installed: &installed})
		s.loadPlugin(library)
		return nil
	})
}

func (s *Server) loadPlugin(library string) {
	s.plugins[pluginNames[library]] = library
	s.defineVariables(pluginVariables[library])
}
