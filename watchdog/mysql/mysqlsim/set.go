package mysqlsim

import (
	"maps"
	"strconv"
	"strings"

	"resilver/watchdog/mysql/mysqlsim/binlogfile"
	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// assignment is one part of a SET statement.
type assignment struct {
	scope      string // user, session, global, persist or persist_only
	name       string
	expression string
}

func parseAssignments(p *parser) (list []assignment, err error) {
	scope := "session" // a scope applies to the later assignments too
	for more := true; more; more = p.accept(",") {
		if len(p.tokens) > 0 && isKeyword(p.tokens[0], "SESSION|GLOBAL|PERSIST|PERSIST_ONLY") {
			scope = strings.ToLower(p.name())
		}
		a := assignment{scope: scope, name: strings.ToLower(p.textUntil("=|:="))}
		if name, isSystem := strings.CutPrefix(a.name, "@@"); isSystem {
			a.scope, a.name = "session", name
			if scope, name, found := strings.Cut(name, "."); found {
				a.scope, a.name = scope, name
			}
		} else if name, isUser := strings.CutPrefix(a.name, "@"); isUser {
			a.scope, a.name = "user", name
		}
		if a.expression = p.expression(); a.expression == "" {
			return nil, p.unexpected()
		}
		list = append(list, a)
	}
	return list, p.end()
}

// setsGlobal reports whether a SET statement changes more than its session.
func setsGlobal(text string) bool {
	upper := strings.ToUpper(text)
	target, _, _ := strings.Cut(upper, "=")
	return strings.Contains(target, "GLOBAL") || strings.Contains(target, "PERSIST") || strings.Contains(upper, ", GLOBAL ") ||
		strings.HasPrefix(upper, "SET STATEMENT")
}

func (ss *session) set(p *parser) error {
	if p.accept("NAMES") || p.accept("TRANSACTION") || p.accept("SESSION", "TRANSACTION") {
		return nil // there is one character set, and one isolation level
	}
	list, err := parseAssignments(p)
	if err != nil {
		return err
	}
	for _, a := range list {
		if err := ss.runAssignment(a); err != nil {
			return err
		}
	}
	return nil
}

// setStatement runs MariaDB's SET STATEMENT … FOR.
func (ss *session) setStatement(p *parser) (reply, error) {
	assignments, err := newParser(p.textUntil("FOR"))
	if err != nil {
		return reply{}, err
	}
	saved := maps.Clone(ss.variables)
	defer func() { ss.variables = saved }()
	if err := ss.set(assignments); err != nil {
		return reply{}, err
	}
	return ss.execute(p.rest())
}

func (ss *session) runAssignment(a assignment) error {
	s := ss.server
	value, err := ss.evaluateSetting(a.expression)
	if err != nil {
		return err
	}
	if a.scope == "user" {
		ss.userVariables[a.name] = value
		return nil
	}

	d, found := s.definitions[a.name]
	if !found {
		return missingVariable(a.name)
	}
	if strings.EqualFold(a.expression, "DEFAULT") {
		value = d.initial
		if a.scope == "session" {
			value = s.values[a.name]
		}
	}
	if value, err = d.convert(a.name, value); err != nil {
		return err
	}

	switch {
	case d.readOnly && a.scope != "persist_only":
		return sqlError(1238, "Variable '%s' is a read only variable", a.name)
	case a.scope == "session" && !d.perSession:
		return sqlError(1229, "Variable '%s' is a GLOBAL variable and should be set with SET GLOBAL", a.name)
	case !ss.account.isAdmin() && (a.scope != "session" || a.name == "sql_log_bin" && !ss.account.has("BINLOG ADMIN", "SESSION_VARIABLES_ADMIN")):
		return errNeedsSuper
	case a.scope == "session":
		return ss.setSession(a.name, value)
	case a.scope == "global":
		return ss.setGlobal(a.name, value)
	}
	return ss.persist(a, value)
}

// evaluateSetting returns the value of an expression, in which a single word such as ON stands for itself.
func (ss *session) evaluateSetting(expression string) (sqleval.Value, error) {
	isWord := !strings.ContainsFunc(expression, func(r rune) bool {
		return r != '_' && (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z')
	})
	if isWord {
		return numberOrText(expression), nil
	}
	return sqleval.Eval(expression, ss)
}

func (ss *session) setSession(name string, value sqleval.Value) error {
	switch name {
	case "gtid_seq_no":
		ss.gtid.Sequence = uint64(numberIn(value)) //nolint:gosec // it is not negative
		return nil
	case "gtid_next":
		return ss.setNextGTID(textOf(value))
	}
	ss.variables[name] = value
	return nil
}

// setNextGTID sets gtid_next. The transaction of a GTID that has been executed must be empty.
func (ss *session) setNextGTID(text string) error {
	ss.gtid = binlogfile.Transaction{}
	if strings.EqualFold(text, "AUTOMATIC") {
		return nil
	}
	uuid, number, _ := strings.Cut(text, ":")
	sequence, err := strconv.ParseUint(number, 10, 64)
	if err != nil {
		return unknown("gtid_next=%s", text)
	}
	set, err := parseMySQLSet(text)
	if err != nil {
		return err
	}

	isOwner := func(other *session) bool { return other.gtid.UUID == uuid && other.gtid.Sequence == sequence }
	if err := ss.await("Waiting for GTID to be committed", forever, func() bool { return !ss.anyOther(isOwner) }); err != nil {
		return err
	}
	if !set.Subset(ss.server.data.executed) {
		ss.gtid = binlogfile.Transaction{UUID: uuid, Sequence: sequence}
	}
	return nil
}

func (ss *session) setGlobal(name string, value sqleval.Value) error {
	s := ss.server
	switch name {
	case "read_only", "super_read_only":
		return ss.setReadOnly(name, value == on)
	case "gtid_purged":
		return s.setPurged(textOf(value))
	case "gtid_slave_pos":
		return ss.setSlavePos(textOf(value))
	case "gtid_binlog_state":
		return s.setBinlogState(textOf(value))
	}
	if strings.HasPrefix(name, "replicate_") {
		if s.channel.isRunning() {
			return errMustStopSlave
		}
		s.filters[name] = filter{rule: textOf(value)}
	}

	changed := s.values[name] != value
	s.assign(name, value, originStatement)
	switch {
	case name == "offline_mode" && value == on:
		s.disconnectOrdinaryClients()
	case name == s.sourceVariable("enabled") && changed:
		s.switchSemiSync(value == on)
	case strings.HasPrefix(name, s.sourceVariable("")):
		s.reviewSemiSync()
	}
	return nil
}

// disconnectOrdinaryClients kills the sessions that offline_mode keeps out, which include those of replicas.
func (s *Server) disconnectOrdinaryClients() {
	for _, ss := range s.sessions {
		if ss.conn != nil && ss.user != userUnauthenticated && !ss.account.isAdmin() {
			ss.kill()
		}
	}
}

func (ss *session) persist(a assignment, value sqleval.Value) error {
	s := ss.server
	if s.engine != MySQL || !strings.HasPrefix(a.scope, "persist") {
		return unknown("SET %s", a.scope)
	}
	if a.scope == "persist" {
		if err := ss.setGlobal(a.name, value); err != nil {
			return err
		}
	}
	s.persisted[a.name] = textOf(value)
	s.savePersisted()
	return nil
}

func (ss *session) resetPersist(p *parser) error {
	s := ss.server
	optional := p.accept("IF", "EXISTS")
	name := strings.ToLower(p.name())
	if _, found := s.persisted[name]; !found && !optional && name != "" {
		return sqlError(3615, "Variable %s does not exist in persisted config file", name)
	}
	maps.DeleteFunc(s.persisted, func(persisted, _ string) bool { return name == "" || persisted == name })
	s.savePersisted()
	return p.end()
}
