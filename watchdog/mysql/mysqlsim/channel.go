package mysqlsim

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"strings"
	"time"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/mysqlsim/binlogfile"
)

// sourceOptions are the options of CHANGE MASTER, without the prefix SOURCE_ or MASTER_, in upper case.
type sourceOptions map[string]string

func (o sourceOptions) number(name string) int64 { return numberIn(o[name]) }

func (o sourceOptions) seconds(name string) time.Duration {
	duration, _ := time.ParseDuration(o[name] + "s")
	return duration
}

func (o sourceOptions) address() string { return net.JoinHostPort(o["HOST"], o["PORT"]) }

// defaultSourceOptions returns all options that the engine has.
func (s *Server) defaultSourceOptions() sourceOptions {
	const common = "HOST= USER= PASSWORD= PORT=3306 CONNECT_RETRY=60 DELAY=0 SSL=0 SSL_VERIFY_SERVER_CERT=0 SSL_CA= SSL_CAPATH= " +
		"SSL_CERT= SSL_KEY= SSL_CIPHER= SSL_CRL= SSL_CRLPATH= "
	own := pick(s.engine,
		"AUTO_POSITION=0 RETRY_COUNT=10 BIND= NETWORK_NAMESPACE= TLS_VERSION= TLS_CIPHERSUITES= GET_SOURCE_PUBLIC_KEY=0 PUBLIC_KEY_PATH= "+
			"COMPRESSION_ALGORITHMS=uncompressed ZSTD_COMPRESSION_LEVEL=3 CONNECTION_AUTO_FAILOVER=0 GTID_ONLY=0 REQUIRE_ROW_FORMAT=0 "+
			"REQUIRE_TABLE_PRIMARY_KEY_CHECK=STREAM ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS=OFF",
		"USE_GTID=slave_pos IGNORE_SERVER_IDS= DO_DOMAIN_IDS= IGNORE_DOMAIN_IDS=")

	options := sourceOptions{"HEARTBEAT_PERIOD": textOf(s.netTimeout().Seconds() / 2)}
	for entry := range strings.FieldsSeq(common + own) {
		name, value, _ := strings.Cut(entry, "=")
		options[name] = value
	}
	return options
}

func (s *Server) netTimeout() time.Duration {
	return s.seconds(pick(s.engine, "replica_net_timeout", "slave_net_timeout"))
}

// channel is a replica's connection to its source.
type channel struct {
	options  sourceOptions // replaced, never changed
	receiver replicaThread
	applier  replicaThread

	lacksRelayLog bool // as in a clone; MySQL starts no thread until RESET REPLICA

	connected bool
	semiSync  bool
	source    dumpGreeting // MariaDB keeps it when the source changes

	relay     []dumpEvent // not applied yet
	retrieved gtidset.Set // MySQL's Retrieved_Gtid_Set
	ioPos     gtidList    // MariaDB's Gtid_IO_Pos
	read      dumpEvent   // only its position
	applied   dumpEvent   // likewise
	until     *untilCondition
}

type replicaThread struct {
	session  *session // nil while it is stopped
	errno    int64
	message  string
	failedAt time.Time
}

func (t *replicaThread) running() bool { return t.session != nil }

func (t *replicaThread) clearError() { *t = replicaThread{session: t.session} }

func (s *Server) fail(t *replicaThread, errno uint16, format string, args ...any) {
	t.errno, t.message, t.failedAt = int64(errno), fmt.Sprintf(format, args...), time.Now()
	s.logf("replication error %d: %s", errno, t.message)
}

// isRunning reports whether either thread runs. The channel may be nil.
func (c *channel) isRunning() bool {
	return c != nil && (c.receiver.running() || c.applier.running())
}

func (c *channel) usesGTIDs() bool {
	return c.options["AUTO_POSITION"] != "0" && c.options["USE_GTID"] != "no"
}

const masterInfoName = "master.info"

// saveOptions stores a channel's options, or removes them if they are empty.
func (s *Server) saveOptions(options sourceOptions) {
	switch {
	case s.engine == MySQL:
		s.store(record{Source: &options})
	case len(options) == 0:
		s.removeFile(masterInfoName)
	default:
		// The first lines are MariaDB's own.
		s.replaceFile(masterInfoName, fmt.Appendf(nil, "33\n\n4\n%s\n%s\n%s\n%s\n%s\noptions=%sEND_MARKER\n",
			options["HOST"], options["USER"], options["PASSWORD"], options["PORT"], options["CONNECT_RETRY"], encodeLines(options)))
	}
}

// loadChannel restores the channel at startup. Only MySQL without relay_log_recovery keeps the relay log.
func (s *Server) loadChannel() {
	options := s.data.source
	if _, stored, found := strings.Cut(string(s.readFile(masterInfoName)), "\noptions="); found {
		_ = json.NewDecoder(strings.NewReader(stored)).Decode(&options) // a damaged file means no source
	}
	if len(options) == 0 {
		return
	}
	c := &channel{options: options}
	s.channel = c

	if s.engine == MySQL && s.readFile(s.text("relay_log_index")) == nil && !s.isOn("relay_log_recovery") {
		c.lacksRelayLog = true
		return
	}
	relayLog, err := binlogfile.Decode(s.readFile(s.relayLogPath()))
	if err != nil || s.engine == MariaDB || s.isOn("relay_log_recovery") {
		s.logf("the relay log is discarded at startup")
		s.discardRelayLog("at startup")
		return
	}

	s.must(s.relayFile.open(s, s.relayLogPath(), relayLog.End))
	for _, t := range relayLog.Transactions {
		c.retrieved = c.retrieved.Union(mysqlGTID(t))
		if !mysqlGTID(t).Subset(s.data.executed) {
			c.relay = append(c.relay, dumpEvent{Transaction: &t, relayOffset: t.Start})
		}
	}
}

func (s *Server) relayLogPath() string { return s.text("relay_log_basename") + ".000001" }

func (s *Server) createRelayIndex() {
	if s.relayFile.file == nil {
		s.replaceFile(s.text("relay_log_index"), fmt.Appendln(nil, s.indexEntry(s.relayLogPath())))
	}
}

// discardRelayLog empties the relay log. Both threads must be stopped.
func (s *Server) discardRelayLog(when string) {
	c := s.channel
	if len(c.relay) > 0 {
		s.logf("the relay log is discarded %s, with %d unapplied transactions", when, len(c.relay))
	}
	c.relay = nil
	c.retrieved = gtidset.Set{}
	s.createRelayIndex()
	s.must(s.relayFile.open(s, s.relayLogPath(), 0))
	s.must(s.relayFile.append(s, s.format().Header("", time.Now()), false))
}

// startThreads starts those of the selected threads that are stopped.
func (s *Server) startThreads(receiver, applier bool, until *untilCondition) {
	c := s.channel
	if s.engine == MariaDB && !c.isRunning() {
		s.discardRelayLog("because a thread starts while both are stopped")
		c.ioPos = s.data.slavePos
		if c.options["USE_GTID"] == "current_pos" {
			c.ioPos = s.currentPos()
		}
	}
	if s.stopping {
		return
	}

	if receiver && !c.receiver.running() {
		c.semiSync = s.isSemiSyncReplica()
		s.startThread(&c.receiver, roleReceiver, pick(s.engine, "Connect", "Slave_IO"), (*session).receive)
		c.receiver.session.state = pick(s.engine, "Connecting to source", "Connecting to master")
	}
	if applier && !c.applier.running() {
		c.until = until
		s.startThread(&c.applier, roleApplier, pick(s.engine, "Query", "Slave_SQL"), (*session).applyRelayLog)
	}
}

func (s *Server) startThread(t *replicaThread, role role, command string, run func(*session, *channel)) {
	c := s.channel
	ss := s.newSession(role, "system user", command)
	*t = replicaThread{session: ss}
	s.spawn(func() {
		run(ss, c)
		t.session = nil
		ss.end()
	})
}

// stopThread stops a thread and waits for it. An applier that waits for a lock goes on waiting.
func (s *Server) stopThread(t *replicaThread) {
	if !t.running() {
		return
	}
	if t.session.isApplier() {
		t.session.stopRequested = true
		s.changed.Broadcast()
	} else {
		t.session.kill()
	}
	s.waitUntil(forever, func() bool { return !t.running() })
}

func (s *Server) channelState() *Channel {
	c := s.channel
	if c == nil {
		return nil
	}
	filters := map[string]string{}
	for name, f := range s.filters {
		filters[name] = f.rule
	}
	maps.DeleteFunc(filters, func(_, rule string) bool { return rule == "" })
	return &Channel{
		Host: c.options["HOST"], Port: int(c.options.number("PORT")), User: c.options["USER"],
		Delay: c.options.seconds("DELAY"), Filters: filters,
		ReceiverRunning: c.receiver.running(), Connected: c.connected, ApplierRunning: c.applier.running(),
		ReceiverErrno: int(c.receiver.errno), ApplierErrno: int(c.applier.errno),
		Unapplied: len(c.relay), Acknowledges: c.connected && c.semiSync,
	}
}
