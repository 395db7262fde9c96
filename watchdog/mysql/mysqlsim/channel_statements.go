package mysqlsim

import (
	"maps"
	"slices"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/mysqlsim/sqleval"
)

var (
	errMustStopSlave   = &Error{1198, "This operation cannot be performed as you have a running slave ''; run STOP SLAVE '' first"}
	errMustStopReplica = &Error{3081, "This operation cannot be performed with running replication threads; run STOP REPLICA FOR CHANNEL '' first"}
	errMustStopIO      = &Error{3021, "This operation cannot be performed with a running replica io thread; run STOP REPLICA IO_THREAD FOR CHANNEL '' first."}
	errMustStopSQL     = &Error{3085, "This operation cannot be performed with a running replica sql thread; run STOP REPLICA SQL_THREAD FOR CHANNEL '' first."}
	errNotReplica      = &Error{1200, "The server is not configured as replica; fix in config file or with CHANGE REPLICATION SOURCE TO"}
)

// replicationStatement recognises the statements that control the channel, or returns nil.
func (ss *session) replicationStatement(p *parser) handler {
	s := ss.server
	replica := pick(s.engine, "REPLICA", "SLAVE|REPLICA")
	isMariaDB := s.engine == MariaDB
	switch {
	case p.accept("START", replica):
		return s.channelHandler("", s.startReplica)
	case isMariaDB && p.accept("START", "ALL", "SLAVES|REPLICAS"):
		return s.channelHandler("", func(p *parser) error {
			if s.channel == nil {
				return nil
			}
			return s.startReplica(p)
		})
	case p.accept("STOP", replica):
		return s.channelHandler(pick(s.engine, "Com_replica_stop", "Com_stop_slave"), s.stopReplica)
	case isMariaDB && p.accept("STOP", "ALL", "SLAVES|REPLICAS"):
		return s.channelHandler("Com_stop_all_slaves", s.stopReplica)
	case p.accept("RESET", replica):
		return s.channelHandler("Com_reset", s.resetReplica)
	case isMariaDB && p.accept("CHANGE", "MASTER"), !isMariaDB && p.accept("CHANGE", "REPLICATION", "SOURCE"):
		return s.channelHandler(pick(s.engine, "Com_change_replication_source", "Com_change_master"), s.changeSource)
	case !isMariaDB && p.accept("CHANGE", "REPLICATION", "FILTER"):
		return s.channelHandler("", s.changeFilters)
	}
	return nil
}

// channelHandler returns a handler that removes the channel's name, counts the statement, and runs it while no other
// such statement runs.
func (s *Server) channelHandler(counter string, run handler) handler {
	return func(p *parser) error {
		name := ""
		if last := len(p.tokens) - 1; last >= 2 && isKeyword(p.tokens[last-1], "CHANNEL") {
			name = p.tokens[last].Text
			p.tokens = p.tokens[:last-2]
		} else if s.engine == MariaDB && p.isAt(sqleval.String) {
			name = p.name()
		}
		if name != "" {
			return unknown("the named channel %s", name)
		}

		s.counters[counter]++
		s.waitUntil(forever, func() bool { return !s.channelBusy })
		s.channelBusy = true
		defer func() { s.channelBusy = false }()
		return run(p)
	}
}

// selectedThreads consumes IO_THREAD and SQL_THREAD. Neither means both.
func selectedThreads(p *parser) (receiver, applier bool) {
	for {
		switch {
		case p.accept("IO_THREAD"):
			receiver = true
		case p.accept("SQL_THREAD"):
			applier = true
		case !p.accept(","):
			return receiver || !applier, applier || !receiver
		}
	}
}

// untilCondition is where START REPLICA UNTIL stops the applier.
type untilCondition struct {
	set      gtidset.Set // MySQL
	position gtidList    // MariaDB
}

func (s *Server) startReplica(p *parser) (err error) {
	receiver, applier := selectedThreads(p)
	var until *untilCondition
	if p.accept("UNTIL", pick(s.engine, "SQL_AFTER_GTIDS", "master_gtid_pos"), "=") {
		until = &untilCondition{}
		if s.engine == MySQL {
			until.set, err = parseMySQLSet(p.name())
		} else {
			until.position, err = parseGTIDList(p.name())
		}
	}

	switch c := s.channel; {
	case err != nil:
		return err
	case len(p.tokens) > 0:
		return p.unexpected()
	case c == nil || c.options["HOST"] == "":
		return errNotReplica
	case c.lacksRelayLog:
		return sqlError(1872, "Replica failed to initialize applier metadata structure from the repository")
	case !c.usesGTIDs():
		return unknown("replication without GTIDs")
	case until != nil && s.engine == MariaDB && c.isRunning():
		return sqlError(1254, "Slave is already running")
	}
	s.startThreads(receiver, applier, until)
	return nil
}

func (s *Server) stopReplica(p *parser) error {
	receiver, applier := selectedThreads(p)
	if err := p.end(); err != nil || s.channel == nil {
		return err
	}
	if applier {
		s.stopThread(&s.channel.applier)
	}
	if receiver {
		s.stopThread(&s.channel.receiver)
	}
	return nil
}

func (s *Server) resetReplica(p *parser) error {
	all := p.accept("ALL")
	c := s.channel
	if err := p.end(); err != nil || c == nil {
		return err
	}
	if c.isRunning() {
		return pick(s.engine, errMustStopReplica, errMustStopSlave)
	}

	s.discardRelayLog("by RESET REPLICA")
	if all {
		s.saveOptions(sourceOptions{})
		s.channel = nil
		s.forgetChannelFilters()
		if s.engine == MariaDB {
			s.lastSource = c.source
		}
		return nil
	}

	options := maps.Clone(c.options)
	options["DELAY"] = "0"
	s.saveOptions(options)
	s.channel = &channel{options: options, source: c.source}
	return nil
}

// changeSource runs CHANGE MASTER or CHANGE REPLICATION SOURCE. With both threads stopped it discards the relay log.
func (s *Server) changeSource(p *parser) error {
	c := s.channel
	if c == nil {
		c = &channel{options: s.defaultSourceOptions(), source: s.lastSource}
	}
	changes, err := parseSourceOptions(p, c.options)
	if err != nil {
		return err
	}
	if err := s.checkChangeAllowed(c, changes); err != nil {
		return err
	}

	options := maps.Clone(c.options)
	maps.Copy(options, changes)
	s.createRelayIndex()
	s.saveOptions(options)
	if options.address() != c.options.address() {
		c.read = dumpEvent{}
		if s.engine == MySQL {
			c.source = dumpGreeting{}
		}
	}
	c.options = options
	s.channel = c

	if !c.isRunning() {
		s.discardRelayLog("by a change of the source")
		c.applied = c.read
		c.applier.clearError()
	}
	return nil
}

func (s *Server) checkChangeAllowed(c *channel, changes sourceOptions) error {
	if s.engine == MariaDB && c.isRunning() {
		return errMustStopSlave
	}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		ofApplier := name == "DELAY" || strings.HasPrefix(name, "REQUIRE_")
		switch {
		case name == "AUTO_POSITION" && c.isRunning():
			return errMustStopReplica
		case ofApplier && c.applier.running():
			return errMustStopSQL
		case !ofApplier && c.receiver.running():
			return errMustStopIO
		}
	}
	return nil
}

func parseSourceOptions(p *parser, known sourceOptions) (sourceOptions, error) {
	changes := sourceOptions{}
	for more := p.accept("TO"); more; more = p.accept(",") {
		name := strings.TrimPrefix(strings.TrimPrefix(strings.ToUpper(p.name()), "SOURCE_"), "MASTER_")
		if _, found := known[name]; !found || !p.accept("=") {
			return nil, unknown("the replication option %s", name)
		}
		if p.accept("(") {
			changes[name] = p.textUntil(")")
		} else {
			changes[name] = p.name()
		}
		if name == "USE_GTID" {
			changes[name] = strings.ToLower(changes[name])
		}
		if strings.HasSuffix(name, "_IDS") && changes[name] != "" {
			return nil, unknown("the replication option %s", name)
		}
	}
	return changes, p.end()
}
