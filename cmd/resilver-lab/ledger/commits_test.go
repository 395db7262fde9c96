package ledger

import (
	"testing"
	"time"
)

func commitAt(node string, session uint64, sent, acknowledged int64) Commit {
	return Commit{Node: node, Session: session, Sent: time.UnixMilli(sent), Acknowledged: time.UnixMilli(acknowledged)}
}

func TestOverlappingWritersAreDetected(t *testing.T) {
	for name, c := range map[string]struct {
		commits Commits
		overlap bool
	}{
		"a failover":                                      {Commits{commitAt("db1", 1, 0, 5), commitAt("db1", 1, 10, 15), commitAt("db2", 2, 9000, 9005)}, false},
		"a switchover and a switchover back":              {Commits{commitAt("db1", 1, 0, 5), commitAt("db2", 2, 100, 105), commitAt("db1", 3, 200, 205)}, false},
		"a client receives its acknowledgement late":      {Commits{commitAt("db1", 1, 0, 5), commitAt("db2", 2, 50, 55), commitAt("db1", 1, 10, 90)}, false},
		"two servers acknowledge alternately":             {Commits{commitAt("db1", 1, 0, 5), commitAt("db2", 2, 10, 15), commitAt("db1", 1, 20, 25)}, true},
		"the old primary acknowledges after the failover": {Commits{commitAt("db1", 1, 0, 5), commitAt("db2", 2, 9000, 9005), commitAt("db1", 1, 10, 12000)}, true},
	} {
		if err := c.commits.CheckSingleWriter(); (err != nil) != c.overlap {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestLongestGap(t *testing.T) {
	commits := Commits{commitAt("db1", 1, 0, 0), commitAt("db1", 1, 0, 900), commitAt("db1", 1, 0, 1000), commitAt("db2", 2, 0, 1500)}
	if gap := commits.LongestGap(time.UnixMilli(950)); gap != 500*time.Millisecond {
		t.Errorf("the longest gap is %s", gap)
	}
}

func TestStallOfOneSessionIsMeasured(t *testing.T) {
	commits := Commits{commitAt("db1", 1, 0, 0), commitAt("db1", 2, 290, 300), commitAt("db1", 2, 590, 600), commitAt("db2", 1, 100, 900)}

	if gap := commits.LongestSessionGap(time.UnixMilli(700)); gap != 900*time.Millisecond {
		t.Errorf("the longest gap of a session is %s", gap)
	}
	if latency := commits.LongestLatency(); latency != 800*time.Millisecond {
		t.Errorf("the longest latency is %s", latency)
	}
	if got := commits.AcknowledgedBy("db2"); len(got) != 1 || got[0] != commits[3] {
		t.Errorf("db2 acknowledged %+v", got)
	}
}
