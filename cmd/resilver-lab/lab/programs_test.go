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

// These tests hold the watchdog's error table against the programs themselves, so that
// a new release's words and numbers are noticed.

// program is a server's program, and what its dump thread has to say.
type program struct {
	*Server
	bytes []byte
	errno int // of a receiver to which the dump thread says its last word
}

func programs(t *testing.T) []program {
	t.Helper()
	testtier.Integration(t)
	var all []program
	for _, want := range [][2]string{{MySQL, ""}, {MariaDB, "10.11"}, {MariaDB, "11.8"}} {
		s, err := Servers(t.Context(), want[0], want[1], testWriter{t})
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
		all = append(all, program{s, text, map[string]int{MySQL: 13114, MariaDB: 1236}[s.Engine]})
	}
	return all
}

// stretches are the first and the last text of those that stand together in a program,
// as they come from one file of its source.
var stretches = map[string][][2]string{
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

// unsaid are texts among them that no receiver stops at.
var unsaid = regexp.MustCompile(`hook|my_net_write|net_flush|flush_net|send_file|[Nn]et error|^Unknown error|malformed slave request|` + // error 1105: it connects again
	`old-style position|scanning binlog to find|searching for slave start|Slave requested incorrect position|` + // of BINLOG_GTID_POS()
	`^Start binlog_dump|^Master is configured to log|start of binlog: %s|^%s; the first event|^\.\./|` + // of the error log, and frames
	`^Requested slave GTID state|^A slave with the same server`) // said in other words, and error 4052: it connects again

// lastWords are the texts with which a program's dump thread may leave a receiver.
func (p program) lastWords(t *testing.T) []string {
	var words []string
	for _, s := range stretches[p.Engine] {
		from := bytes.Index(p.bytes, []byte("\x00"+s[0])) + 1
		to := bytes.Index(p.bytes[from:], []byte("\x00"+s[1]))
		if s[0] == s[1] {
			to = 0
		}
		if from == 0 || to < 0 || to > 1<<14 {
			t.Errorf("%s %s: %q and %q do not stand together any more: look for the texts of its dump thread anew", p.Engine, p.Version, s[0], s[1])
			continue
		}
		to += from + 1
		end := to + bytes.IndexByte(p.bytes[to:], 0)
		for text := range strings.SplitSeq(string(p.bytes[from:end]), "\x00") {
			if strings.Contains(text, " ") && !unsaid.MatchString(text) {
				words = append(words, text)
			}
		}
	}
	return words
}

// TestLastWordsOfDumpThreads: whatever a source can say last is in the table.
func TestLastWordsOfDumpThreads(t *testing.T) {
	for _, p := range programs(t) {
		words := p.lastWords(t)
		if len(words) < 20 {
			t.Errorf("%s %s: only %d texts", p.Engine, p.Version, len(words))
		}
		for _, text := range words {
			obs := state.Observation{Reachable: true, Flavor: p.Engine, Sources: []state.SourceStatus{{
				Receiver: state.ThreadStatus{Running: state.ThreadStopped, Errno: p.errno, Message: fmt.Sprintf("Got fatal error 1236 from source when reading data from binary log: '%s'", text)},
				Applier:  state.ThreadStatus{Running: state.ThreadRunning},
			}}}
			if state.FromObservation(obs).Fault().ID == state.Unrecognised {
				t.Errorf("%s %s: its dump thread can say %q, which no line of the table knows", p.Engine, p.Version, text)
			}
		}
	}
}

// TestTextsOfTheTable: each text by which the table tells the last words of a source
// apart is one of a program.
func TestTextsOfTheTable(t *testing.T) {
	all := programs(t)
	for _, e := range state.ErrorDocs() {
		if e.Text != "" && !slices.ContainsFunc(all, func(p program) bool { return p.errno == e.Errno && bytes.Contains(p.bytes, []byte(e.Text)) }) &&
			slices.ContainsFunc(all, func(p program) bool { return p.errno == e.Errno }) {
			t.Errorf("%d %q: no server says that", e.Errno, e.Text)
		}
	}
}

// younger are numbers that a series does not have yet, and spider that of an engine's own.
var younger = map[int]string{3159: "10.11"}

const spider = 12701

// TestNumbersOfTheTable: each number of the table is one of the engines that it is said
// to be of. Those from 2000 on are the client library's, which perror does not know.
func TestNumbersOfTheTable(t *testing.T) {
	for _, p := range programs(t) {
		var numbers []string
		for _, e := range state.ErrorDocs() {
			if (e.Engine == "" || e.Engine == p.Engine) && e.Errno != 0 && e.Errno != spider && e.Errno/1000 != 2 && !(younger[e.Errno] != "" && p.in(younger[e.Errno])) {
				numbers = append(numbers, fmt.Sprint(e.Errno))
			}
		}
		said, _ := p.perror(t, numbers).CombinedOutput() // 1 where one is not known
		for _, no := range regexp.MustCompile(`Illegal error code: \d+`).FindAllString(string(said), -1) {
			t.Errorf("%s %s: %s", p.Engine, p.Version, no)
		}
		if n := strings.Count(string(said), " error code "); n < 100 {
			t.Errorf("%s %s: perror knows %d numbers: %.200s", p.Engine, p.Version, n, said)
		}
	}
}

// perror is the program that knows the server's numbers. An unpacked one runs as the
// server's wrapper runs that.
func (p program) perror(t *testing.T, numbers []string) *exec.Cmd {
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

// TestTransientErrorsOfAppliers: MariaDB's own list of errors that pass by themselves
// leads to no copy.
func TestTransientErrorsOfAppliers(t *testing.T) {
	list := regexp.MustCompile(`(?m)^slave-transaction-retry-errors\s+([\d,]+)$`)
	for _, p := range programs(t) {
		if p.Engine != MariaDB {
			continue // MySQL has it in its code alone: 1205 and 1213
		}
		said, err := exec.CommandContext(t.Context(), p.Mysqld, "--no-defaults", "--verbose", "--help").Output()
		found := list.FindSubmatch(said)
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
