package watchdog

import (
	"fmt"
	"slices"
	"testing"
)

// TestErrorTable: every line has a reason that stands in the table of reasons, words
// for the manual, and is the only one of its kind.
func TestErrorTable(t *testing.T) {
	lines := map[string]bool{}
	for _, r := range errorTable() {
		key := fmt.Sprint(r.at, r.engine, r.errno, r.text)
		if lines[key] || r.engine != either && lines[fmt.Sprint(r.at, either, r.errno, r.text)] {
			t.Errorf("%d at the %s, %q, is there twice", r.errno, r.at, r.text)
		}
		lines[key] = true
		if gravity(r.reason) < 0 || r.when == "" {
			t.Errorf("%d at the %s: reason %q, %q", r.errno, r.at, r.reason, r.when)
		}
	}
}

// TestDamagedLogsAreCopied: however a source words it that its log cannot be read, another
// node's copy cures it; what it lacks itself, as memory or a key, a copy does not.
func TestDamagedLogsAreCopied(t *testing.T) {
	for text, want := range map[string]string{
		"bogus data in log event": ReasonSourceDamaged, "event read from binlog did not pass crc check": ReasonSourceDamaged,
		"I/O error reading log event": ReasonSourceDamaged, "I/O error reading the header from the binary log": ReasonSourceDamaged,
		"log event entry exceeded max_allowed_packet; Increase max_allowed_packet on source": ReasonSourceDamaged,
		"Could not find first log file name in binary log index file":                        ReasonPurged,
		"memory allocation failed reading log event":                                         ReasonInterrupted,
	} {
		for engine, errno := range map[string]int{mysql: 13114, mariadb: 1236} {
			message := "Got fatal error 1236 from source when reading data from binary log: '" + text + "; the first event '' at 4'"
			if got := recognise(engine, receiver, errno, message); got != want {
				t.Errorf("%s, %s: %s, want %s", engine, text, got, want)
			}
		}
	}
}

// TestReasonTable: nothing that a receiver or a setting says leads to a copy, but for
// logs that the source has no more and files of this node that are damaged.
func TestReasonTable(t *testing.T) {
	for i, r := range reasonTable {
		if gravity(r.reason) != i || r.way == "" || !slices.Contains(Classes(), r.class) {
			t.Errorf("%+v is there twice, or is not whole", r)
		}
		copies := slices.Contains(r.cures, RungRebuild)
		if mayCopy := r.class.Curable() || r.class == ClassRelayLog; copies != mayCopy {
			t.Errorf("%s is %s, and a copy may cure it: %t", r.reason, r.class, copies)
		}
		if n := len(r.cures); n > 0 && slices.Index(r.cures, RungRebuild) >= 0 && r.cures[n-1] != RungRebuild {
			t.Errorf("%s: a copy is the last cure: %v", r.reason, r.cures)
		}
	}
}
