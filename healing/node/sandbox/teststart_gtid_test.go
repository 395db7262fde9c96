package sandbox

import (
	"strings"
	"testing"

	"resilver/watchdog/model/modeltest"
)

func TestMySQLCloneGTIDsAreAcceptedRestoredOrRejected(t *testing.T) {
	for _, c := range []struct {
		name    string
		sets    GTIDSets
		restore bool
		err     string
	}{
		{"clone, donor has it", GTIDSets{Executed: modeltest.GTIDs("u:1-2"), Donor: modeltest.GTIDs("u:1-3")}, false, ""},
		{"clone, donor is the same", GTIDSets{Executed: modeltest.GTIDs("u:1-2"), Donor: modeltest.GTIDs("u:1-2")}, false, ""},
		{"clone, more than the donor", GTIDSets{Executed: modeltest.GTIDs("u:1-2:24"), Donor: modeltest.GTIDs("u:1-3")}, false, "more than the donor's"},
		{"clone, donor not read", GTIDSets{Executed: modeltest.GTIDs("u:1-2")}, false, "is unknown"},
		{"clone, empty", GTIDSets{Donor: modeltest.GTIDs("u:1-3")}, false, "empty"},
		{"same as reported", GTIDSets{Executed: modeltest.GTIDs("u:1-2"), Reported: modeltest.GTIDs("u:1-2")}, false, ""},
		{"less than reported", GTIDSets{Executed: modeltest.GTIDs("u:1"), Reported: modeltest.GTIDs("u:1-2")}, true, ""},
		{"nothing, but reported", GTIDSets{Reported: modeltest.GTIDs("u:1-2")}, true, ""},
		{"more than reported, donor has it", GTIDSets{Executed: modeltest.GTIDs("u:1-3"), Reported: modeltest.GTIDs("u:1-2"), Donor: modeltest.GTIDs("u:1-4")}, false, ""},
		{"more than reported, donor lacks it", GTIDSets{Executed: modeltest.GTIDs("u:1-2:24"), Reported: modeltest.GTIDs("u:1-2"), Donor: modeltest.GTIDs("u:1-4")}, false, "more than the donor's"},
		{"more than reported, donor not read", GTIDSets{Executed: modeltest.GTIDs("u:1-3"), Reported: modeltest.GTIDs("u:1-2")}, false, "is unknown"},
		{"diverged from reported", GTIDSets{Executed: modeltest.GTIDs("u:1:24"), Reported: modeltest.GTIDs("u:1-2"), Donor: modeltest.GTIDs("u:1-2:24")}, false, "neither"},
		{"malformed", GTIDSets{Executed: modeltest.GTIDs("u:1"), Reported: "?", Donor: modeltest.GTIDs("u:1-2")}, false, "not a GTID set"},
		{"donor malformed", GTIDSets{Executed: modeltest.GTIDs("u:1"), Donor: "?"}, false, "not a GTID set"},
	} {
		restore, err := NeedsGTIDRestore(c.sets)
		if restore != c.restore || (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%s: got %v, %v", c.name, restore, err)
		}
	}
}

func TestFailureSummaryQuotesErrorsOrLastLine(t *testing.T) {
	const log = `2026-01-01T00:00:00.000000Z 0 [System] [MY-010116] [Server] mysqld starting
2026-01-01T00:00:00.000000Z 1 [ERROR] [MY-012271] [InnoDB] The innodb_system data file 'ibdata1' must be writable
2026-01-01T00:00:00.000000Z 0 [ERROR] [MY-010020] [Server] Data Dictionary initialization failed.
2026-01-01T00:00:00.000000Z 0 [ERROR] [MY-010119] [Server] Aborting
`
	want := "MY-012271 The innodb_system data file 'ibdata1' must be writable; MY-010020 Data Dictionary initialization failed."
	if got := FailureSummary(log); got != want {
		t.Errorf("got %q", got)
	}
	if got := FailureSummary("mysqld: error while loading shared libraries: libx.so\n\n"); got != "mysqld: error while loading shared libraries: libx.so" {
		t.Errorf("got %q", got)
	}
}
