package gossip

import (
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// What is new is broadcast at once, and what is not only now and then: an idle
// cluster is quiet, and its reports stay fresh.
func TestRepeats(t *testing.T) {
	r := newReports("db1", 1000)
	lag := func(s float64) *float64 { return &s }
	say := func(after time.Duration, lag *float64) state.Report {
		return state.Report{Seq: uint64(after), Time: state.StampOf(time.Unix(0, 0).Add(after)),
			Health: state.HealthHealthy, LagSeconds: lag}
	}
	began := time.Now()
	for _, c := range []struct {
		after time.Duration
		lag   *float64
		want  bool
	}{
		{0, lag(0), false},
		{time.Second, lag(0), true},
		{2 * time.Second, lag(0), true},
		{repeatEvery, lag(0), false},
		{repeatEvery + time.Second, lag(1), false},
		{repeatEvery + 2*time.Second, lag(1), true},
		{repeatEvery + 3*time.Second, nil, false},
	} {
		if got := r.repeats(say(c.after, c.lag), began.Add(c.after)); got != c.want {
			t.Errorf("after %s: repeats %v, want %v", c.after, got, c.want)
		}
	}
}

// TestAnyMessageFitsAPacket: a node whose server quotes a long statement is heard all the
// same, whatever JSON makes of its signs.
func TestAnyMessageFitsAPacket(t *testing.T) {
	r := newReports("db2", packet-headroom)
	said := state.Outlook{Detail: "applier error 1064: " + strings.Repeat("<&>", 130), Plain: "applier error 1064", Cure: "mend it"}
	b, err := r.publish(state.Report{Health: state.HealthBroken, ServerUUID: "u", Executed: strings.Repeat("v:1-5,", 500) + "u:1-7", Outlook: said})
	for _, want := range []string{`"detail":"applier error 1064"`, `"cure":"mend it"`, `"newest":"u:7"`} {
		if err != nil || !strings.Contains(string(b), want) {
			t.Errorf("%s, %v; want %s", b, err, want)
		}
	}
	if r.own.Detail != said.Detail {
		t.Errorf("full exchanges lack it: %q", r.own.Detail)
	}
}
