package state

import (
	"fmt"
	"testing"
)

// TestErrorTable checks that every row has a known reason and a text for the manual, and that none is duplicated.
func TestErrorTable(t *testing.T) {
	lines := map[string]bool{}
	for _, r := range errorTable() {
		key := fmt.Sprint(r.thread, r.engine, r.errno, r.text)
		if lines[key] || r.engine != anyEngine && lines[fmt.Sprint(r.thread, anyEngine, r.errno, r.text)] {
			t.Errorf("%d at the %s, %q, is there twice", r.errno, r.thread, r.text)
		}
		lines[key] = true
		if !r.reason.Is(ThreadFault) || r.description == "" {
			t.Errorf("%d at the %s: reason %q, %q", r.errno, r.thread, r.reason, r.description)
		}
	}
}

// TestUnreadableSourceLogLeadsToRebuild covers each wording of that error. If the source only lacks memory or a key, a
// rebuild does not help.
func TestUnreadableSourceLogLeadsToRebuild(t *testing.T) {
	for text, want := range map[string]ID{
		"bogus data in log event": SourceBinlogCorrupt, "event read from binlog did not pass crc check": SourceBinlogCorrupt,
		"I/O error reading log event": SourceBinlogCorrupt, "I/O error reading the header from the binary log": SourceBinlogCorrupt,
		"log event entry exceeded max_allowed_packet; Increase max_allowed_packet on source": SourceBinlogCorrupt,
		"Could not find first log file name in binary log index file":                        Purged,
		"memory allocation failed reading log event":                                         Interrupted,
	} {
		for engine, errno := range map[string]int{mysql: 13114, mariadb: 1236} {
			message := "Got fatal error 1236 from source when reading data from binary log: '" + text + "; the first event '' at 4'"
			if got := classifyError(engine, receiver, errno, message); got != want {
				t.Errorf("%s, %s: %s, want %s", engine, text, got, want)
			}
		}
	}
}
