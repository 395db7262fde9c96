package mysqlsim

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

// The values of a boolean variable, as SHOW VARIABLES prints them.
const (
	on  = "ON"
	off = "OFF"
)

// settings are the server's global variables.
type settings struct {
	definitions map[string]definition
	values      map[string]sqleval.Value // int64 or string
	origins     map[string]origin
	options     []option          // from the option file and the command line, in order
	optionFile  string            // its path
	persisted   map[string]string // MySQL's mysqld-auto.cnf
	// variableTables caches the tables that list variables, until one is assigned.
	variableTables map[string]sqleval.Result
}

type definition struct {
	initial    sqleval.Value
	readOnly   bool
	perSession bool
}

func (d definition) isBoolean() bool { return d.initial == on || d.initial == off }

// origin says what has set a variable.
type origin int

const (
	originDefault origin = iota
	originOptionFile
	originCommandLine
	originPersisted
	originStatement
)

func yesNo(condition bool, yes, no string) string {
	if condition {
		return yes
	}
	return no
}

func onOff(condition bool) string { return yesNo(condition, on, off) }

func boolValue(condition bool) int64 {
	if condition {
		return 1
	}
	return 0
}

// numberOrText returns an int64 if the text is one.
func numberOrText(text string) sqleval.Value {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n
	}
	return text
}

// defineVariables adds the variables of one of the tables in variable_table.go, with their values from the options.
func (s *Server) defineVariables(table string) {
	for entry := range strings.FieldsSeq(table) {
		marked, initial, _ := strings.Cut(entry, "=")
		name := strings.TrimLeft(marked, "!@")
		if _, defined := s.definitions[name]; defined {
			continue
		}
		d := definition{initial: numberOrText(initial), readOnly: marked[0] == '!', perSession: marked[0] == '@'}
		s.definitions[name] = d
		s.assign(name, d.initial, originDefault)

		for _, o := range s.options {
			if value, err := d.convert(name, o.value); o.name == name && err == nil {
				s.assign(name, value, o.origin)
			}
		}
	}
}

// convert returns a value in the form in which the variable stores it.
func (d definition) convert(name string, value sqleval.Value) (sqleval.Value, error) {
	text := textOf(value)
	_, isNumber := d.initial.(int64)
	switch {
	case strings.HasSuffix(name, "_skip_errors"):
		return text, nil
	case d.isBoolean():
		switch strings.ToUpper(text) {
		case on, "1", "TRUE":
			return on, nil
		case off, "0", "FALSE":
			return off, nil
		}
		return nil, sqlError(1231, "Variable '%s' can't be set to the value of '%s'", name, text)
	case isNumber:
		return parseSize(name, text)
	case slices.Contains([]string{"binlog_format", "binlog_row_image", "replica_exec_mode", "slave_exec_mode"}, name), strings.HasSuffix(name, "_wait_point"):
		return strings.ToUpper(text), nil
	}
	return text, nil
}

// parseSize parses a number that may end with K, M or G. One that exceeds int64 stays a text.
func parseSize(name, text string) (sqleval.Value, error) {
	digits := strings.TrimRight(text, "KMG")
	if _, err := strconv.ParseUint(digits, 10, 64); err != nil {
		return nil, sqlError(1232, "Incorrect argument type to variable '%s'", name)
	}
	value := numberOrText(digits)
	if n, fits := value.(int64); fits && digits != text {
		value = n << (10 * (1 + strings.Index("KMG", text[len(text)-1:])))
	}
	return value, nil
}

func (s *Server) assign(name string, value sqleval.Value, from origin) {
	s.values[name] = value
	s.origins[name] = from
	clear(s.variableTables)
}

// isOn, text, number and seconds return the zero value for a variable that the server lacks.
func (s *Server) isOn(name string) bool    { return s.values[name] == on }
func (s *Server) text(name string) string  { return textOf(s.values[name]) }
func (s *Server) number(name string) int64 { return numberIn(s.values[name]) }

func (s *Server) seconds(name string) time.Duration {
	return time.Duration(s.number(name)) * time.Second
}

func (s *Server) serverID() uint32 { return uint32(s.number("server_id")) } //nolint:gosec // it has 32 bits

func numberIn(value sqleval.Value) int64 {
	if text, isText := value.(string); isText {
		n, _ := strconv.ParseInt(text, 10, 64) // too large a number yields the largest one
		return n
	}
	n, _ := value.(int64)
	return n
}

// global returns a global variable's value.
func (s *Server) global(name string) sqleval.Value {
	switch name {
	case "gtid_executed":
		return printMySQLSet(s.data.executed)
	case "gtid_purged":
		return printMySQLSet(s.purgedGTIDs())
	case "gtid_owned":
		return s.ownedGTIDs()
	case "gtid_binlog_state":
		return s.binlog.gtids.state.String()
	case "gtid_binlog_pos":
		return s.binlog.gtids.state.position().String()
	case "gtid_slave_pos":
		return s.data.slavePos.String()
	case "gtid_current_pos":
		return s.currentPos().String()
	}
	return s.values[name]
}

// variable returns the session's value of a variable.
func (ss *session) variable(name string) sqleval.Value {
	if value, found := ss.variables[name]; found {
		return value
	}
	return ss.server.global(name)
}

func (ss *session) number(name string) int64 { return numberIn(ss.variable(name)) }

// Variable implements [sqleval.Env].
func (ss *session) Variable(scope, name string) (sqleval.Value, error) {
	if scope == "user" {
		return ss.userVariables[name], nil
	}
	d, found := ss.server.definitions[name]
	if !found {
		return nil, missingVariable(name)
	}

	value := ss.variable(name)
	if scope == "global" {
		value = ss.server.global(name)
	}
	switch {
	case d.isBoolean() && name != "event_scheduler" && !strings.HasSuffix(name, "_skip_errors"):
		return boolValue(value == on), nil
	case value == "" && (name == "report_host" || name == "bind_address"):
		return nil, nil
	}
	return value, nil
}

// missingVariable returns the error for a variable that the server lacks. Only for plugins is that known to be right.
func missingVariable(name string) error {
	if strings.HasPrefix(name, "rpl_semi_sync_") || strings.HasPrefix(name, "clone_") {
		return sqlError(1193, "Unknown system variable '%s'", name)
	}
	return unknown("the variable %s", name)
}

// variableTable returns a table with a row for each global variable, which begins with its name and its value.
// describe, if not nil, returns the further columns.
func (s *Server) variableTable(columns string, upperCase bool, describe func(name string) []sqleval.Value) sqleval.Result {
	table, cached := s.variableTables[columns]
	if !cached {
		table.Columns = strings.Fields(columns)
		for _, name := range slices.Sorted(maps.Keys(s.values)) {
			row := []sqleval.Value{yesNo(upperCase, strings.ToUpper(name), name), s.text(name)}
			if describe != nil {
				row = append(row, describe(name)...)
			}
			table.Rows = append(table.Rows, row)
		}
		s.variableTables[columns] = table
	}

	// The GTID variables change without being assigned.
	table.Rows = slices.Clone(table.Rows)
	for i, row := range table.Rows {
		if name := textOf(row[0]); strings.HasPrefix(name, "gtid_") || strings.HasPrefix(name, "GTID_") {
			table.Rows[i] = append([]sqleval.Value{name, textOf(s.global(strings.ToLower(name)))}, row[2:]...)
		}
	}
	return table
}

// describeOrigin returns the engine's name for what has set a variable, and the option file.
func (s *Server) describeOrigin(name string) []sqleval.Value {
	names := pick(s.engine,
		[...]string{"COMPILED", "EXPLICIT", "COMMAND_LINE", "PERSISTED", "DYNAMIC"},
		[...]string{"COMPILE-TIME", "CONFIG", "COMMAND-LINE", "", "SQL"})
	path := pick[sqleval.Value](s.engine, "", nil)
	switch s.origins[name] {
	case originOptionFile:
		path = s.optionFile
	case originPersisted:
		path = s.path(persistedName)
	}
	return []sqleval.Value{names[s.origins[name]], path}
}
