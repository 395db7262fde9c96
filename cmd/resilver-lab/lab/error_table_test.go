package lab

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// These tests compare the error table of package state with the real server binaries, so that changed messages and
// numbers in a new release are noticed.

// serverBinary is a server with the contents of its executable.
type serverBinary struct {
	*Server
	binary         []byte
	fatalReadErrno int // the receiver's error number when the source's dump thread fails
}

// loadServerBinaries reads the executables of MySQL and of both MariaDB series.
func loadServerBinaries(t *testing.T) []serverBinary {
	t.Helper()
	testtier.Integration(t)
	var all []serverBinary
	for _, want := range [][2]string{{MySQL, ""}, {MariaDB, "10.11"}, {MariaDB, "11.8"}} {
		s, err := FindOrDownloadServer(t.Context(), want[0], want[1], testWriter{t})
		if err != nil {
			t.Fatal(err)
		}
		path := s.Mysqld
		if s.Root != "" {
			path = filepath.Join(s.Root, "usr/sbin", filepath.Base(path))
		}
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, serverBinary{s, text, map[string]int{MySQL: 13114, MariaDB: 1236}[s.Engine]})
	}
	return all
}

// dumpThreadMessageRanges lists the first and the last string of each run of dump thread messages in a binary. Strings
// from one source file are stored next to each other.
var dumpThreadMessageRanges = map[string][][2]string{
	MySQL: {
		{"bogus data in log event", "could not find next log"},
		{"log event entry exceeded", "%s; the first event '%s' at %lld"},
		{"corrupted data in log event", "Could not open log file"},
		{"memory allocation failed reading log event", "Failed to decrypt content read from binlog file."},
		{"Failed to read the binary log index file while", "Found old binary log without GTIDs"},
		{"Cannot replicate GTID-transaction when", "Cannot replicate GTID-transaction when"},
	},
	MariaDB: {
		{"bogus data in log event", "could not find next log"},
		{"log event entry exceeded", "Failed to load replication slave GTID state from table"},
		{"Could not read format description log event while", "Could not read format description log event while"},
		{"Could not read GTID list event while", "Could not read GTID list event while"},
		{"I/O error reading the header from the binary log", "I/O error reading the header from the binary log"},
	},
}

// nonFatalMessages matches the strings in those ranges that never stop a receiver.
var nonFatalMessages = regexp.MustCompile(`hook|my_net_write|net_flush|flush_net|send_file|[Nn]et error|^Unknown error|malformed slave request|` + // error 1105: the receiver reconnects
	`old-style position|scanning binlog to find|searching for slave start|Slave requested incorrect position|` + // used by BINLOG_GTID_POS()
	`^Start binlog_dump|^Master is configured to log|start of binlog: %s|^%s; the first event|^\.\./|` + // error log lines, and wrappers of other messages
	`^Requested slave GTID state|^A slave with the same server`) // sent with different wording, and error 4052: the receiver reconnects

// dumpThreadErrors extracts from the binary the error messages with which its dump thread can stop a receiver.
func (p serverBinary) dumpThreadErrors(t *testing.T) []string {
	const maxRangeBytes = 1 << 14

	var messages []string
	for _, bounds := range dumpThreadMessageRanges[p.Engine] {
		first, last := bounds[0], bounds[1]
		start := bytes.Index(p.binary, []byte("\x00"+first)) + 1
		distance := bytes.Index(p.binary[start:], []byte("\x00"+last))
		if first == last {
			distance = 0
		}
		if start == 0 || distance < 0 || distance > maxRangeBytes {
			t.Errorf("%s %s: %q and %q are no longer stored together; update dumpThreadMessageRanges", p.Engine, p.Version, first, last)
			continue
		}

		lastStart := start + distance + 1
		end := lastStart + bytes.IndexByte(p.binary[lastStart:], 0)
		for text := range strings.SplitSeq(string(p.binary[start:end]), "\x00") {
			if strings.Contains(text, " ") && !nonFatalMessages.MatchString(text) {
				messages = append(messages, text)
			}
		}
	}
	return messages
}

func TestErrorTableKnowsEveryDumpThreadError(t *testing.T) {
	for _, p := range loadServerBinaries(t) {
		messages := p.dumpThreadErrors(t)
		if len(messages) < 20 {
			t.Errorf("%s %s: only %d texts", p.Engine, p.Version, len(messages))
		}
		for _, text := range messages {
			obs := state.Observation{Reachable: true, Flavor: p.Engine, Sources: []state.SourceStatus{{
				Receiver: state.ThreadStatus{Running: state.ThreadStopped, Errno: p.fatalReadErrno, Message: fmt.Sprintf("Got fatal error 1236 from source when reading data from binary log: '%s'", text)},
				Applier:  state.ThreadStatus{Running: state.ThreadRunning},
			}}}
			if state.FromObservation(obs).Fault().ID == state.Unrecognised {
				t.Errorf("%s %s: its dump thread can say %q, which no line of the table knows", p.Engine, p.Version, text)
			}
		}
	}
}

// TestErrorTableMessagesExistInServerBinaries checks each text by which the table distinguishes the fatal errors of a
// source.
func TestErrorTableMessagesExistInServerBinaries(t *testing.T) {
	all := loadServerBinaries(t)
	for _, e := range state.ErrorDocs() {
		if e.Text != "" && !slices.ContainsFunc(all, func(p serverBinary) bool {
			return p.fatalReadErrno == e.Errno && bytes.Contains(p.binary, []byte(e.Text))
		}) &&
			slices.ContainsFunc(all, func(p serverBinary) bool { return p.fatalReadErrno == e.Errno }) {
			t.Errorf("%d %q: no server says that", e.Errno, e.Text)
		}
	}
}

// errnoMissingInSeries maps an error number to a release series that does not have it yet.
var errnoMissingInSeries = map[int]string{3159: "10.11"}

// spiderErrno is an error number that belongs to the Spider storage engine, not to the server.
const spiderErrno = 12701

// TestErrorTableNumbersExistInServers checks each error number against the engines that the table lists for it. Numbers
// from 2000 to 2999 belong to the client library, and perror does not know them.
func TestErrorTableNumbersExistInServers(t *testing.T) {
	for _, p := range loadServerBinaries(t) {
		var numbers []string
		for _, e := range state.ErrorDocs() {
			if (e.Engine == "" || e.Engine == p.Engine) && e.Errno != 0 && e.Errno != spiderErrno && e.Errno/1000 != 2 && !(errnoMissingInSeries[e.Errno] != "" && p.isInSeries(errnoMissingInSeries[e.Errno])) {
				numbers = append(numbers, fmt.Sprint(e.Errno))
			}
		}
		output, _ := p.perrorCommand(t, numbers).CombinedOutput() // it exits with 1 if a number is unknown
		for _, no := range regexp.MustCompile(`Illegal error code: \d+`).FindAllString(string(output), -1) {
			t.Errorf("%s %s: %s", p.Engine, p.Version, no)
		}
		if n := strings.Count(string(output), " error code "); n < 100 {
			t.Errorf("%s %s: perror knows %d numbers: %.200s", p.Engine, p.Version, n, output)
		}
	}
}

// perrorCommand prepares perror, which knows the server's error numbers. For an unpacked server, it runs perror with a
// modified copy of the server's wrapper script.
func (p serverBinary) perrorCommand(t *testing.T, numbers []string) *exec.Cmd {
	if p.Root == "" {
		return exec.CommandContext(t.Context(), "perror", numbers...)
	}
	wrapper, err := os.ReadFile(p.Mysqld)
	if err != nil {
		t.Fatal(err)
	}
	script := strings.Replace(string(wrapper), "/usr/sbin/"+filepath.Base(p.Mysqld), "/usr/bin/perror", 1)
	return exec.CommandContext(t.Context(), "sh", append([]string{"-c", script, "perror"}, numbers...)...)
}

// TestErrorsThatMariaDBRetriesCauseNoRebuild checks MariaDB's own list of transient applier errors against the error
// table.
func TestErrorsThatMariaDBRetriesCauseNoRebuild(t *testing.T) {
	list := regexp.MustCompile(`(?m)^slave-transaction-retry-errors\s+([\d,]+)$`)
	for _, p := range loadServerBinaries(t) {
		if p.Engine != MariaDB {
			continue // MySQL's list, 1205 and 1213, is hard-coded
		}
		output, err := exec.CommandContext(t.Context(), p.Mysqld, "--no-defaults", "--verbose", "--help").Output()
		found := list.FindSubmatch(output)
		if found == nil {
			t.Fatalf("%s names none: %v", p.Version, err)
		}
		for number := range strings.SplitSeq(string(found[1]), ",") {
			if !slices.ContainsFunc(state.ErrorDocs(), func(e state.ErrorDoc) bool {
				return fmt.Sprint(e.Errno) == number && e.Thread == "applier" && e.Engine != MySQL && slices.Contains([]state.ID{state.LockWait, state.Interrupted}, e.Reason)
			}) {
				t.Errorf("%s tries again after %s, and the table does not know that it passes", p.Version, number)
			}
		}
	}
}
