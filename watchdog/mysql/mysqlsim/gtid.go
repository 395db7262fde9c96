package mysqlsim

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// gtidList is a list of MariaDB's GTIDs, sorted by domain. Within a domain the most recent one comes last, even if it
// has not the highest sequence number. Its methods never change their receiver.
type gtidList []gtidset.MariaDBGTID

func parseGTIDList(text string) (gtidList, error) {
	if text == "" {
		return nil, nil
	}
	parsed, ok := gtidset.ParseMariaDB(text)
	if !ok {
		return nil, sqlError(1941, "Could not parse GTID list")
	}
	var list gtidList
	for _, gtid := range parsed {
		list = list.withState(gtid)
	}
	return list, nil
}

func (l gtidList) String() string {
	texts := make([]string, len(l))
	for i, gtid := range l {
		texts[i] = gtid.String()
	}
	return strings.Join(texts, ",")
}

// withState adds a GTID to a list that has one for each domain and server, like gtid_binlog_state.
func (l gtidList) withState(gtid gtidset.MariaDBGTID) gtidList {
	l = slices.DeleteFunc(slices.Clone(l), func(g gtidset.MariaDBGTID) bool { return g.Domain == gtid.Domain && g.ServerID == gtid.ServerID })
	l = append(l, gtid)
	slices.SortStableFunc(l, func(a, b gtidset.MariaDBGTID) int { return cmp.Compare(a.Domain, b.Domain) })
	return l
}

// withPosition adds a GTID to a list that has one for each domain, like gtid_slave_pos.
func (l gtidList) withPosition(gtid gtidset.MariaDBGTID) gtidList {
	return l.withoutDomain(gtid.Domain).withState(gtid)
}

func (l gtidList) withoutDomain(domain uint32) gtidList {
	return slices.DeleteFunc(slices.Clone(l), func(g gtidset.MariaDBGTID) bool { return g.Domain == domain })
}

// position returns the most recent GTID of each domain.
func (l gtidList) position() (position gtidList) {
	for _, gtid := range l {
		position = position.withPosition(gtid)
	}
	return position
}

// last returns the most recent GTID of a domain. Its sequence number is 0 if there is none.
func (l gtidList) last(domain uint32) (last gtidset.MariaDBGTID) {
	for _, gtid := range l {
		if gtid.Domain == domain {
			last = gtid
		}
	}
	return last
}

// highest returns the highest sequence number of a domain.
func (l gtidList) highest(domain uint32) (sequence uint64) {
	for _, gtid := range l {
		if gtid.Domain == domain {
			sequence = max(sequence, gtid.Sequence)
		}
	}
	return sequence
}

// covers reports whether the list has this GTID, or a later one of the same domain and server.
func (l gtidList) covers(gtid gtidset.MariaDBGTID) bool {
	return slices.ContainsFunc(l, func(g gtidset.MariaDBGTID) bool {
		return g.Domain == gtid.Domain && g.ServerID == gtid.ServerID && g.Sequence >= gtid.Sequence
	})
}

func mariadbGTID(t binlogfile.Transaction) gtidset.MariaDBGTID {
	return gtidset.MariaDBGTID{Domain: t.Domain, ServerID: t.ServerID, Sequence: t.Sequence}
}

func mysqlGTID(t binlogfile.Transaction) gtidset.Set {
	set, _ := gtidset.Parse(gtidText(t)) // the text is well-formed
	return set
}

func gtidText(t binlogfile.Transaction) string {
	if t.UUID == "" {
		return mariadbGTID(t).String()
	}
	return fmt.Sprintf("%s:%d", t.UUID, t.Sequence)
}

func parseMySQLSet(text string) (gtidset.Set, error) {
	elements := strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' || r == '\n' })
	elements = slices.DeleteFunc(elements, func(element string) bool { return !strings.Contains(element, ":") && len(element) == 36 })
	set, err := gtidset.Parse(strings.Join(elements, ","))
	if err != nil || len(set.MariaDB()) > 0 {
		return set, sqlError(1772, "Malformed GTID set specification '%s'.", text)
	}
	return set, nil
}

// printMySQLSet formats a set as MySQL does, with a line for each UUID.
func printMySQLSet(set gtidset.Set) string { return strings.ReplaceAll(set.String(), ",", ",\n") }

func (s *Server) executedGTIDs() string {
	if s.engine == MySQL {
		return s.data.executed.String()
	}
	return gtidset.FromMariaDB(s.binlog.gtids.state).Union(gtidset.FromMariaDB(s.data.slavePos)).String()
}

// currentPos returns gtid_current_pos. The binary log counts only if this server has written its most recent GTID.
func (s *Server) currentPos() gtidList {
	current := s.data.slavePos
	for _, gtid := range s.binlog.gtids.state.position() {
		if gtid.ServerID == s.serverID() && gtid.Sequence > current.last(gtid.Domain).Sequence {
			current = current.withPosition(gtid)
		}
	}
	return current
}

// ownedGTIDs returns gtid_owned. Like MySQL, it puts no comma between UUIDs.
func (s *Server) ownedGTIDs() string {
	byUUID := map[string]string{}
	for _, ss := range s.sessions {
		if ss.gtid.UUID != "" {
			byUUID[ss.gtid.UUID] += fmt.Sprintf(":%d#%d", ss.gtid.Sequence, ss.id)
		}
	}
	text := ""
	for _, uuid := range slices.Sorted(maps.Keys(byUUID)) {
		text += uuid + byUUID[uuid]
	}
	return text
}

// assignGTID gives a transaction the next GTID, unless it has one. MariaDB counts it as logged from now on.
func (s *Server) assignGTID(t *binlogfile.Transaction) error {
	b := &s.binlog
	if s.engine == MySQL {
		for t.Sequence == 0 {
			b.lastSequence++
			next := binlogfile.Transaction{UUID: s.text("server_uuid"), Sequence: b.lastSequence}
			if set := mysqlGTID(next); !set.Subset(s.data.executed) && !set.Subset(b.gtids.set) {
				t.UUID, t.Sequence = next.UUID, next.Sequence
			}
		}
		b.gtids.add(*t)
		return nil
	}

	last := b.gtids.state.last(t.Domain)
	if t.Sequence == 0 {
		t.Sequence = max(b.gtids.state.highest(t.Domain), s.data.slavePos.highest(t.Domain)) + 1
	} else if s.isOn("gtid_strict_mode") && t.Sequence <= last.Sequence {
		return sqlError(1950, "An attempt was made to binlog GTID %s which would create an out-of-order sequence number "+
			"with existing GTID %s, and gtid strict mode is enabled", gtidText(*t), last)
	}
	b.gtids.add(*t)
	return nil
}

// loggedGTIDs are the GTIDs up to a point in the binary log.
type loggedGTIDs struct {
	set   gtidset.Set // on MySQL
	state gtidList    // on MariaDB
}

func (g *loggedGTIDs) add(t binlogfile.Transaction) {
	if t.UUID != "" {
		g.set = g.set.Union(mysqlGTID(t))
	} else {
		g.state = g.state.withState(mariadbGTID(t))
	}
}

func (g *loggedGTIDs) String() string { return g.set.String() + g.state.String() }

// setSlavePos runs SET GLOBAL gtid_slave_pos.
func (ss *session) setSlavePos(text string) error {
	s := ss.server
	position, err := parseGTIDList(text)
	if err != nil {
		return err
	}
	if s.channel.isRunning() {
		return errMustStopSlave
	}
	for _, logged := range s.binlog.gtids.state.position() {
		given := position.last(logged.Domain)
		switch {
		case logged.ServerID != s.serverID() || !s.isOn("gtid_strict_mode"):
		case given.Sequence == 0:
			return sqlError(1948, "Specified value for @@gtid_slave_pos contains no value for replication domain %d. "+
				"This conflicts with the binary log which contains GTID %s", logged.Domain, logged)
		case given.Sequence < logged.Sequence:
			return sqlError(1947, "Specified GTID %s conflicts with the binary log which contains a more recent GTID %s", given, logged)
		}
	}
	if err := ss.awaitGlobalLock(); err != nil {
		return err
	}
	position = append(gtidList{}, position...) // JSON would drop a nil list
	s.store(record{SlavePos: &position})
	return nil
}

// setBinlogState runs SET GLOBAL gtid_binlog_state.
func (s *Server) setBinlogState(text string) error {
	state, err := parseGTIDList(text)
	if err != nil {
		return err
	}
	if len(s.binlog.gtids.state) > 0 {
		return sqlError(1956, "This operation is not allowed if any GTID has been logged to the binary log. Run RESET MASTER first to erase the log")
	}
	s.resetBinlog(loggedGTIDs{state: state})
	return nil
}

// setPurged runs SET GLOBAL gtid_purged.
func (s *Server) setPurged(text string) error {
	text, appends := strings.CutPrefix(text, "+")
	added, err := parseMySQLSet(text)
	if err != nil {
		return err
	}
	if !appends {
		if !s.purgedGTIDs().Subset(added) {
			return sqlError(3546, "@@GLOBAL.GTID_PURGED cannot be changed: the new value must be a superset of the old value")
		}
		added = added.Subtract(s.purgedGTIDs())
	}
	if !added.Intersect(s.data.executed).IsEmpty() {
		return sqlError(3546, "@@GLOBAL.GTID_PURGED cannot be changed: the added gtid set must not overlap with @@GLOBAL.GTID_EXECUTED")
	}
	executed := s.data.executed.Union(added)
	s.store(record{Executed: &executed})
	return nil
}

// purgedGTIDs returns MySQL's gtid_purged.
func (s *Server) purgedGTIDs() gtidset.Set {
	if len(s.binlog.logs) == 0 {
		return s.data.executed
	}
	return s.data.executed.Subtract(s.binlog.gtids.set.Subtract(s.binlog.logs[0].previous.set))
}
