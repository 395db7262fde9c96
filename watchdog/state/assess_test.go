package state

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"
)

// observation returns the observation of a healthy replica with the changes applied.
func observation(changes ...func(*Observation)) Observation {
	o := Observation{Reachable: true, Flavor: "mysql", Version: "9.7.4", ReadOnly: true, SuperReadOnly: true, Executed: "u:1-10",
		Sources: []SourceStatus{{Host: "db1", Port: 3306, AutoPosition: true, Lag: Lag{Known: true},
			Receiver: ThreadStatus{Running: ThreadRunning, State: "Waiting for source to send event"},
			Applier:  ThreadStatus{Running: ThreadRunning, State: "Replica has read all relay log; waiting for more updates"}}}}
	for _, change := range changes {
		change(&o)
	}
	return o
}

// assessed is a state with its diagnosis.
type assessed struct {
	Diagnosis
	State State
	Lag   Lag
}

func assess(m Memory, in Inputs, at time.Time) (assessed, Memory) {
	s, m := Assess(m, in, at)
	return assessed{Diagnose("db2", s, nil), s, s.Lag}, m
}

// diagnose assesses a server from its observation and the facts about the primary alone.
func diagnose(m Memory, obs Observation, p PrimaryFacts, at time.Time, limits Limits) (assessed, Memory) {
	v := View{Self: "db9", Nodes: map[string]NodeView{}}
	add := func(r Report) { v.Nodes[r.Node] = NodeView{Report: r, Alive: true, HasReport: true} }
	if p.Node != "" {
		add(Report{Node: p.Node, ServerUUID: p.Server, LastGTIDs: p.LastGTIDs, Reachable: true, Writable: true})
		add(Report{Node: v.Self, Channels: 1, SourceUUID: cmp.Or(p.Intermediate, p.Server)})
	}
	if p.Intermediate != "" {
		add(Report{Node: p.Intermediate, ServerUUID: p.Intermediate, Channels: 1, SourceUUID: p.Server, LagSeconds: p.SourceLag.Seconds()})
	}
	return assess(m, Inputs{Current: obs, View: v, Limits: limits}, at)
}

func onReceiver(running Thread, errno int, message string) func(*Observation) {
	return func(o *Observation) {
		o.Sources[0].Receiver = ThreadStatus{Running: running, Errno: errno, Message: message}
		o.Sources[0].Lag = Lag{}
	}
}

func onApplier(errno int, message string) func(*Observation) {
	return func(o *Observation) {
		o.Sources[0].Applier = ThreadStatus{Running: ThreadStopped, Errno: errno, Message: message, GTID: "u:11"}
		o.Sources[0].Lag = Lag{}
	}
}

func executed(set string) func(*Observation) { return func(o *Observation) { o.Executed = set } }

func down(o *Observation) { *o = Observation{Failure: FailureDown, Err: "connection refused"} }

// workerError formats text as MySQL reports an applier worker's error.
func workerError(text string) string {
	return "Worker 1 failed executing transaction 'u:11' at source log , end_log_pos 442; " + text
}

// dumpThreadError formats text as MySQL reports a fatal error of the source's dump thread.
func dumpThreadError(text string) string {
	return "Got fatal error 1236 from source when reading data from binary log: '" + text + "'"
}

func connecting(text string) string {
	return "Error connecting to source 'repl@db1:3306'. This was attempt 3/10, with a delay of 1 seconds between attempts. Message: " + text
}

const generic = "Coordinator stopped because there were error(s) in the worker(s). The most recent failure being: Worker 1 failed executing transaction 'u:11'"

func TestAssessOneObservation(t *testing.T) {
	none := func(*Observation) {}
	for _, c := range []struct {
		name   string
		change func(*Observation)
		class  Class
		reason ID
	}{
		{"healthy", none, ClassHealthy, ""},
		{"a primary", func(o *Observation) { o.Sources, o.ReadOnly, o.SuperReadOnly = nil, false, false }, ClassHealthy, ""},
		{"read-only without a source", func(o *Observation) { o.Sources = nil }, ClassUnknown, NoSource},
		{"two sources", func(o *Observation) { o.Sources = append(o.Sources, o.Sources[0]) }, ClassUnknown, MultiSource},
		{"group member", func(o *Observation) { o.GroupMember = true }, ClassUnknown, GroupMember},
		{"another flavour", func(o *Observation) { o.Flavor = "other" }, ClassUnknown, Unsupported},
		{"lag", func(o *Observation) { o.Sources[0].Lag.Behind = time.Minute }, ClassLagging, Lagging},
		{"lag within the delay", func(o *Observation) { o.Sources[0].Lag.Behind, o.Sources[0].Delay = time.Hour, time.Hour }, ClassHealthy, ""},

		// §0, §10: what the watchdog itself could not see.
		{"down", down, ClassUnreachable, ServerDown},
		{"hung", func(o *Observation) { *o = Observation{Failure: FailureHung} }, ClassUnknown, ProbeTimedOut},
		{"sidecar's account refused", func(o *Observation) { *o = Observation{Failure: FailureDenied} }, ClassUnknown, SidecarLoginFailed},
		{"full", func(o *Observation) { *o = Observation{Failure: FailureFull} }, ClassUnknown, ServerFull},
		{"other trouble", func(o *Observation) { *o = Observation{Failure: FailureOther} }, ClassUnknown, ProbeFailed},

		// §1: applier faults.
		{"row missing, DELETE", onApplier(1032, workerError("Could not execute Delete_rows event on table t.a; Can't find record in 'a', Error_code: 1032; handler error HA_ERR_KEY_NOT_FOUND")), ClassDivergent, RowMissing},
		{"row missing, UPDATE", onApplier(1032, workerError("Could not execute Update_rows event on table t.a; Can't find record in 'a', Error_code: 1032; handler error HA_ERR_END_OF_FILE")), ClassDivergent, RowMissing},
		{"duplicate key", onApplier(1062, workerError("Could not execute Write_rows event on table t.a; Duplicate entry '100' for key 'a.PRIMARY', Error_code: 1062; handler error HA_ERR_FOUND_DUPP_KEY")), ClassDivergent, DuplicateKey},
		{"table missing, row", onApplier(1146, workerError("Error executing row event: 'Table 't.a' doesn't exist'")), ClassDivergent, TableMissing},
		{"table missing, ALTER", onApplier(1146, workerError("Error 'Table 't.a' doesn't exist' on query. Default database: ''. Query: 'alter table t.a'")), ClassDivergent, TableMissing},
		{"table missing, DROP", onApplier(1051, workerError("Error 'Unknown table 't.a'' on query")), ClassDivergent, TableMissing},
		{"database missing, row", onApplier(1049, workerError("Error executing row event: 'Unknown database 't''")), ClassDivergent, DatabaseMissing},
		{"database missing, CREATE", onApplier(1049, workerError("Error 'Unknown database 't'' on query")), ClassDivergent, DatabaseMissing},
		{"database missing, DROP", onApplier(1008, workerError("Error 'Can't drop database 't'; database doesn't exist' on query")), ClassDivergent, DatabaseMissing},
		{"column missing", onApplier(1054, workerError("Error 'Unknown column 'v' in 'a'' on query")), ClassDivergent, SchemaMismatch},
		{"column type", onApplier(13146, workerError("Column 2 (counting the first column as number 1) of table 't.b' cannot be converted from type 'varchar(800(bytes))' to type 'datetime'")), ClassDivergent, SchemaMismatch},
		{"table exists", onApplier(1050, workerError("Error 'Table 'q' already exists' on query")), ClassDivergent, ObjectExists},
		{"index exists", onApplier(1061, workerError("Error 'Duplicate key name 'i'' on query")), ClassDivergent, ObjectExists},
		{"foreign key's parent missing", onApplier(1824, workerError("Error 'Failed to open the referenced table 'p'' on query")), ClassDivergent, SchemaMismatch},
		{"user exists", onApplier(1396, workerError("Error 'Operation CREATE USER failed for 'u1'@'%' (User account already exists)' on query")), ClassDivergent, AccountMismatch},
		{"user missing, DROP", onApplier(1396, workerError("Error 'Operation DROP USER failed for 'u1'@'%' (User account does not exist)' on query")), ClassDivergent, AccountMismatch},
		{"user missing, GRANT", onApplier(1410, workerError("Error 'You are not allowed to create a user with GRANT' on query")), ClassDivergent, AccountMismatch},
		{"lock wait", onApplier(1205, workerError("Lock wait timeout exceeded; try restarting transaction")), ClassTransient, LockWait},
		{"deadlock", onApplier(1213, workerError("Deadlock found when trying to get lock")), ClassTransient, LockWait},
		{"packet too big", onReceiver(ThreadStopped, 13125, "Got a packet bigger than 'replica_max_allowed_packet' bytes"), ClassConfiguration, Configuration},
		{"number without its text", onApplier(1032, generic), ClassDivergent, RowMissing},
		{"text at the wrong thread", onReceiver(ThreadStopped, 1032, "Error_code: 1032"), ClassUnknown, Unrecognised},
		{"unknown error", onApplier(4711, workerError("something else")), ClassUnknown, Unrecognised},

		// §2: source, network, account.
		{"source down", onReceiver(ThreadConnecting, 2003, connecting("Can't connect to MySQL server on 'db1:3306' (111)")), ClassTransient, SourceUnreachable},
		{"source down, given up", onReceiver(ThreadStopped, 2003, connecting("Can't connect to MySQL server on 'db1:3306' (113)")), ClassTransient, SourceUnreachable},
		{"first moment", onReceiver(ThreadConnecting, 2013, connecting("Lost connection to MySQL server at 'reading initial communication packet', system error: 104")), ClassTransient, SourceUnreachable},
		{"frozen source", onReceiver(ThreadConnecting, 2013, connecting("Lost connection to MySQL server at 'waiting for initial communication packet', system error: 110")), ClassTransient, SourceUnreachable},
		{"name unknown", onReceiver(ThreadConnecting, 2005, connecting("Unknown MySQL server host 'h' (-2)")), ClassTransient, SourceUnreachable},
		{"no error yet", onReceiver(ThreadConnecting, 0, ""), ClassTransient, Connecting},
		{"too many connections, given up", onReceiver(ThreadStopped, 1040, connecting("Too many connections")), ClassTransient, TooManyConnections},
		{"wrong password", onReceiver(ThreadConnecting, 1045, connecting("Access denied for user 'repl'@'db2' (using password: YES)")), ClassCredential, AccessDenied},
		{"wrong password, given up", onReceiver(ThreadStopped, 1045, connecting("Access denied for user 'repl'@'db2' (using password: YES)")), ClassCredential, AccessDenied},
		{"no REPLICATION SLAVE", onReceiver(ThreadConnecting, 13120, "Source command COM_REGISTER_REPLICA failed: Access denied for user 'repl'@'%' (using password: YES) (Errno: 1045)"), ClassCredential, AccessDenied},
		{"registration lost", onReceiver(ThreadConnecting, 13120, "Source command COM_REGISTER_REPLICA failed: Lost connection (Errno: 2013)"), ClassTransient, Registration},
		{"caching_sha2 without TLS", onReceiver(ThreadConnecting, 2061, connecting("Authentication plugin 'caching_sha2_password' reported error: Authentication requires secure connection.")), ClassCredential, Authentication},
		{"no CA", onReceiver(ThreadConnecting, 2026, connecting("SSL connection error: CA certificate is required if ssl-mode is VERIFY_CA or VERIFY_IDENTITY")), ClassCredential, TLS},
		{"account locked", onReceiver(ThreadConnecting, 3118, connecting("Access denied for user 'repl'@'db2'. Account is locked.")), ClassCredential, AccountLocked},
		{"password expired", onReceiver(ThreadConnecting, 1862, connecting("Your password has expired. To log in you must change it")), ClassCredential, PasswordExpired},

		// §3: the source's logs.
		{"purged", onReceiver(ThreadStopped, 13114, dumpThreadError("Cannot replicate because the source purged required binary logs. Replicate the missing transactions from elsewhere")), ClassPurged, Purged},
		{"more GTIDs than the source", onReceiver(ThreadStopped, 13114, dumpThreadError("Replica has more GTIDs than the source has, using the source's SERVER_UUID. This may indicate that the the last binary log file was truncated or lost")), ClassUnknown, AheadOfSource},
		{"logs reset", onReceiver(ThreadStopped, 13114, dumpThreadError("could not find next log; the first event '' at 4, the last event read from 'b.000001' at 9")), ClassUnknown, AheadOfSource},
		{"log file gone", onReceiver(ThreadStopped, 13114, dumpThreadError("Could not open log file")), ClassPurged, SourceBinlogCorrupt},
		{"bytes flipped", onReceiver(ThreadStopped, 13122, "Relay log write failure: could not queue event from source"), ClassRelayLog, EventCorrupt},
		{"truncated", onReceiver(ThreadStopped, 13114, dumpThreadError("binlog truncated in the middle of event; consider out of disk space on source; the first event '' at 4")), ClassPurged, SourceBinlogCorrupt},
		{"bad magic", onReceiver(ThreadStopped, 13114, dumpThreadError("Binlog has bad magic number;  It's not a binary log file that can be used by this version of MySQL")), ClassPurged, SourceBinlogCorrupt},
		{"anonymous", onReceiver(ThreadStopped, 13114, dumpThreadError("Cannot replicate anonymous transaction when AUTO_POSITION = 1, at file b.1, position 4.; ")), ClassConfiguration, Configuration},
		{"gtid_mode off", onReceiver(ThreadStopped, 13117, "The replication receiver thread cannot start because the source has GTID_MODE = OFF and this server has GTID_MODE = ON."), ClassConfiguration, Configuration},
		{"no binary log", onReceiver(ThreadStopped, 13114, dumpThreadError("Binary log is not open")), ClassConfiguration, Configuration},
		{"another dump thread error", onReceiver(ThreadStopped, 13114, dumpThreadError("something new")), ClassUnknown, Unrecognised},

		// §4: relay logs.
		{"relay log overwritten", onApplier(13121, "Relay log read failure: Could not parse relay log event entry. The possible reasons are: the source's binary log is corrupted"), ClassRelayLog, RelayLog},
		{"relay file gone", onApplier(13117, "Fatal error: Could not open log file"), ClassRelayLog, RelayLog},
		{"metadata unreadable", onApplier(13124, "Replica failed to initialize applier metadata structure from the repository"), ClassRelayLog, RelayLog},
		{"metadata unreadable, by START", onApplier(1872, "Replica failed to initialize applier metadata structure from the repository"), ClassRelayLog, RelayLog},

		// §5: stopped and killed.
		{"STOP REPLICA", func(o *Observation) { onReceiver(ThreadStopped, 0, "")(o); onApplier(0, "")(o) }, ClassStopped, ThreadsStopped},
		{"STOP IO_THREAD", onReceiver(ThreadStopped, 0, ""), ClassStopped, ReceiverStopped},
		{"STOP SQL_THREAD", onApplier(0, ""), ClassStopped, ApplierStopped},
		{"applier killed", onApplier(1756, "... The replica coordinator and worker threads are stopped, possibly leaving data in inconsistent state."), ClassStopped, ApplierKilled},

		// §6: identities.
		{"same server id", onReceiver(ThreadStopped, 13117, "Fatal error: The replica I/O thread stops because source and replica have equal MySQL server ids; these ids must be different"), ClassConfiguration, Configuration},
		{"same uuid", onReceiver(ThreadStopped, 13117, "Fatal error: The replica I/O thread stops because source and replica have equal MySQL server UUIDs; these UUIDs must be different for replication to work."), ClassConfiguration, Configuration},
		{"same identity as another replica", onReceiver(ThreadStopped, 13114, dumpThreadError("A replica with the same server_uuid/server_id as this replica has connected to the source; the first event '' at 4")), ClassConfiguration, Configuration},

		// §7: disk full.
		{"relay disk full", func(o *Observation) { o.Sources[0].Receiver.State = "Waiting for disk space" }, ClassResource, Resource},
		{"table full", onApplier(1114, workerError("Could not execute Write_rows event on table t.big; The table 'big' is full, Error_code: 1114; handler error HA_ERR_RECORD_FILE_FULL")), ClassResource, Resource},
		{"no space", onApplier(1030, workerError("Got error 28 - 'No space left on device' from storage engine")), ClassResource, Resource},

		// §8, rule 12: ownership imitates everything else, so it comes first.
		{"unreadable table", onApplier(1146, workerError("Table 't.a' doesn't exist (OS errno 13 - Permission denied)")), ClassConfiguration, Ownership},
		{"tablespace gone, or unreadable", onApplier(1812, workerError("Tablespace is missing for table `t`.`a`.")), ClassDivergent, TablespaceMissing},

		// Two faults at once: what forbids a rebuild counts, then what needs one.
		{"divergent while the source is down", func(o *Observation) {
			onReceiver(ThreadConnecting, 2003, "")(o)
			onApplier(1062, workerError("Duplicate entry"))(o)
		}, ClassDivergent, DuplicateKey},
		{"divergent after a stop of the receiver", func(o *Observation) {
			onReceiver(ThreadStopped, 0, "")(o)
			onApplier(1062, workerError("Duplicate entry"))(o)
		}, ClassDivergent, DuplicateKey},
		{"divergent and ahead of the source", func(o *Observation) {
			onReceiver(ThreadStopped, 13114, dumpThreadError("Replica has more GTIDs than the source has"))(o)
			onApplier(1062, workerError("Duplicate entry"))(o)
		}, ClassUnknown, AheadOfSource},
		{"divergent from a damaged source", func(o *Observation) {
			onReceiver(ThreadStopped, 13114, dumpThreadError("Could not open log file"))(o)
			onApplier(1032, workerError("Error_code: 1032"))(o)
		}, ClassDivergent, RowMissing},
		{"killed behind a broken event", func(o *Observation) {
			onReceiver(ThreadStopped, 13122, "could not queue event from source")(o)
			onApplier(1756, "")(o)
		}, ClassRelayLog, EventCorrupt},
		{"purged on a full disk", func(o *Observation) {
			onReceiver(ThreadStopped, 13114, dumpThreadError("purged required binary logs"))(o)
			onApplier(1114, workerError("The table 'a' is full"))(o)
		}, ClassResource, Resource},
	} {
		t.Run(c.name, func(t *testing.T) {
			d, _ := diagnose(Memory{}, observation(c.change), PrimaryFacts{}, clock(0), Limits{MaxLag: 30 * time.Second})
			if d.Class != c.class || d.Reason != c.reason {
				t.Errorf("%s/%s, wanted %s/%s: %s", d.Class, d.Reason, c.class, c.reason, d.Detail)
			}
			if d.Since != StampOf(clock(0)) || strings.Contains(d.Detail, "\n") || (d.Detail == "" && d.Class != ClassUnknown) {
				t.Errorf("since %s, detail %q", d.Since, d.Detail)
			}
			if d.Class.NeedsRebuild() && (d.State.Fault().Errno == 0 || d.State.Fault().Quoted == "") {
				t.Errorf("curable without evidence: %+v", d.Evidence)
			}
			if !slices.Contains(Classes(), d.Class) {
				t.Errorf("%s is not in the closed set", d.Class)
			}
		})
	}
}

func clock(seconds int) time.Time {
	return time.Date(2026, 1, 2, 3, 4, 0, 0, time.UTC).Add(time.Duration(seconds) * time.Second)
}

// timelineStep is an observation at a given second, and the expected assessment.
type timelineStep struct {
	at      int
	seen    Observation
	primary string
	class   Class
	reason  ID
	since   int
}

func TestAssessOverTime(t *testing.T) {
	cfg := Limits{MaxLag: 30 * time.Second, StableAfter: 10 * time.Second}
	diverged := onApplier(1062, workerError("Duplicate entry '1'"))
	sourceDown := onReceiver(ThreadConnecting, 2003, "")
	hung := Observation{Failure: FailureHung}
	for name, story := range map[string][]timelineStep{
		"a restart of the threads does not start a new fault": {
			{0, observation(), "", ClassHealthy, "", 0},
			{5, observation(diverged), "", ClassDivergent, DuplicateKey, 5},
			{6, observation(), "", ClassUnknown, Recovering, 5}, // START: running for a second
			{7, observation(diverged), "", ClassDivergent, DuplicateKey, 5},
			{8, observation(executed("u:1-11")), "", ClassUnknown, Recovering, 5}, // workers got a little further
			{9, observation(executed("u:1-11:13"), diverged), "", ClassDivergent, DuplicateKey, 5},
		},
		"errors that alternate are one fault": {
			{0, observation(diverged), "", ClassDivergent, DuplicateKey, 0},
			{1, observation(onApplier(1032, workerError("Error_code: 1032"))), "", ClassDivergent, RowMissing, 0},
			{2, observation(sourceDown), "", ClassTransient, SourceUnreachable, 0},
			{3, observation(onApplier(0, "")), "", ClassStopped, ApplierStopped, 0},
			{4, observation(diverged), "", ClassDivergent, DuplicateKey, 0},
			{5, observation(onReceiver(ThreadStopped, 13114, dumpThreadError("purged required binary logs"))), "", ClassPurged, Purged, 0},
		},
		"an hour without a source does not age the divergence after it": {
			{0, observation(sourceDown), "", ClassTransient, SourceUnreachable, 0},
			{3600, observation(diverged), "", ClassDivergent, DuplicateKey, 3600},
			{3601, observation(sourceDown), "", ClassTransient, SourceUnreachable, 0},
			{3602, observation(diverged), "", ClassDivergent, DuplicateKey, 3600},
		},
		"verified progress ends a fault": {
			{0, observation(diverged), "", ClassDivergent, DuplicateKey, 0},
			{1, observation(), "", ClassUnknown, Recovering, 0},
			{2, observation(executed("u:1-11")), "", ClassUnknown, Recovering, 0},
			{3, observation(executed("u:1-12")), "", ClassHealthy, "", 3},
			{4, observation(diverged), "", ClassDivergent, DuplicateKey, 4},
		},
		"a stable time ends a fault of an idle source": {
			{0, observation(sourceDown), "", ClassTransient, SourceUnreachable, 0},
			{1, observation(), "", ClassUnknown, Recovering, 0},
			{10, observation(), "", ClassUnknown, Recovering, 0},
			{11, observation(), "", ClassHealthy, "", 11},
			{12, observation(sourceDown), "", ClassTransient, SourceUnreachable, 12},
		},
		"a receiver that only had to connect recovers sooner, but not one that failed as well": {
			{0, observation(onReceiver(ThreadConnecting, 0, "")), "", ClassTransient, Connecting, 0},
			{1, observation(), "", ClassUnknown, Recovering, 0},
			{4, observation(), "", ClassHealthy, "", 4},
			{5, observation(diverged), "", ClassDivergent, DuplicateKey, 5},
			{6, observation(onReceiver(ThreadConnecting, 0, "")), "", ClassTransient, Connecting, 5},
			{7, observation(), "", ClassUnknown, Recovering, 5},
			{16, observation(), "", ClassUnknown, Recovering, 5},
			{17, observation(), "", ClassHealthy, "", 17},
		},
		"a restart of the server does not end a fault, and a hang proves nothing": {
			{0, observation(diverged), "", ClassDivergent, DuplicateKey, 0},
			{1, observation(down), "", ClassUnreachable, ServerDown, 1},
			{2, observation(), "", ClassUnknown, Recovering, 0},
			{11, hung, "", ClassUnknown, ProbeTimedOut, 2},
			{13, observation(), "", ClassUnknown, Recovering, 0},
			{14, observation(diverged), "", ClassDivergent, DuplicateKey, 0},
		},
		"one hang makes no fault of a healthy replica": {
			{0, observation(), "", ClassHealthy, "", 0},
			{1, hung, "", ClassUnknown, ProbeTimedOut, 1},
			{2, observation(), "", ClassHealthy, "", 2},
		},
		"silence is not health: the primary goes on and this one does not": {
			{0, observation(), "u:1-10", ClassHealthy, "", 0},
			{10, observation(), "u:1-20", ClassHealthy, "", 0},
			{30, observation(), "u:1-30", ClassHealthy, "", 0},
			{40, observation(), "u:1-40", ClassTransient, Stalled, 40},
			{42, observation(onReceiver(ThreadConnecting, 0, "")), "u:1-40", ClassTransient, Connecting, 40}, // restarted
			{43, observation(), "u:1-40", ClassTransient, Stalled, 40},
			{60, observation(), "u:1-40", ClassTransient, Stalled, 40},
			{61, observation(executed("u:1-11")), "u:1-41", ClassUnknown, Recovering, 40},
			{62, observation(executed("u:1-41")), "u:1-41", ClassUnknown, Recovering, 40},
			{63, observation(executed("u:1-42")), "u:1-41", ClassHealthy, "", 63},
		},
		"an idle primary, and one whose report comes late": {
			{0, observation(), "u:1-9", ClassHealthy, "", 0},
			{3, observation(), "u:1-10", ClassHealthy, "", 0},
			{3600, observation(), "u:1-10", ClassHealthy, "", 0},
			{3601, observation(executed("u:1-11,errant:1")), "u:1-10", ClassHealthy, "", 0},
			{3602, observation(executed("u:1-11,errant:1")), "u:1-11", ClassHealthy, "", 0},
			{9999, observation(executed("u:1-11,errant:1")), "u:1-11", ClassHealthy, "", 0},
		},
	} {
		t.Run(name, func(t *testing.T) {
			var m Memory
			for _, s := range story {
				var d assessed
				d, m = diagnose(m, s.seen, PrimaryFacts{Node: "db1", Server: "u", LastGTIDs: LastGTIDsOf(s.primary, "u")}, clock(s.at), cfg)
				if d.Class != s.class || d.Reason != s.reason || d.Since != StampOf(clock(s.since)) {
					t.Errorf("second %d: %s/%s since %s, wanted %s/%s since second %d", s.at, d.Class, d.Reason, d.Since, s.class, s.reason, s.since)
				}
			}
		})
	}
}

func TestDetailIsOneBoundedLine(t *testing.T) {
	d, _ := diagnose(Memory{}, observation(onApplier(1062, workerError("Duplicate entry 'é\n"+strings.Repeat("é", 5000)+"'"))), PrimaryFacts{}, clock(0), Limits{})
	if len(d.Detail) > maxWholeLine+100 || strings.ContainsAny(d.Detail, "\n\r") || !strings.HasSuffix(d.Detail, "…") || strings.ContainsRune(d.Detail, '\uFFFD') {
		t.Errorf("%d bytes: %q", len(d.Detail), d.Detail)
	}
}

func TestRefusedLoginIsFoundDespiteOtherFaults(t *testing.T) {
	denied := connecting("Access denied for user 'repl'@'db2' (using password: YES)")
	for _, c := range []struct {
		name    string
		at      Thread
		errno   int
		message string
		refused bool
	}{
		{"refused", ThreadConnecting, 1045, denied, true},
		{"given up", ThreadStopped, 1045, denied, true},
		{"let in since", ThreadRunning, 1045, denied, false},
		{"purged", ThreadStopped, 13114, "the source has purged required binary logs", false},
		{"source down", ThreadConnecting, 2003, "Can't connect", false},
		{"stopped", ThreadStopped, 0, "", false},
	} {
		obs := Observation{Reachable: true, Flavor: "mysql", Sources: []SourceStatus{{
			Receiver: ThreadStatus{Running: c.at, Errno: c.errno, Message: c.message},
			Applier:  ThreadStatus{Running: ThreadStopped, Errno: 1032, Message: "Error_code: 1032"},
		}}}
		if got := LoginError(obs); (got != "") != c.refused {
			t.Errorf("%s: %q", c.name, got)
		}
	}
	if LoginError(Observation{}) != "" {
		t.Error("no source, and refused")
	}
}
