package state

import (
	"strings"
	"testing"
	"time"
)

const (
	primaryUUID = "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa"
	otherUUID   = "bbbbbbbb-bbbb-bbbb-bbbb-bbbbbbbbbbbb"
)

// skipProbe is what a replica shows for a minute. In its sets, P is the primary's UUID and X is another.
type skipProbe struct {
	executed, retrieved, owned, primary string

	idle   bool // the applier has read the whole relay log
	change func(*Observation)
}

func (p skipProbe) build() (Observation, PrimaryFacts) {
	expand := strings.NewReplacer("P", primaryUUID, "X", otherUUID).Replace

	obs := observation()
	obs.Executed = expand(p.executed)
	obs.Owned = expand(p.owned)

	src := obs.Source()
	src.UUID = primaryUUID
	src.Retrieved = expand(p.retrieved)
	if !p.idle {
		src.Applier.State = "Waiting for dependent transaction to commit"
	}

	if p.change != nil {
		p.change(&obs)
	}
	return obs, PrimaryFacts{Server: primaryUUID, Executed: expand(p.primary)}
}

func TestSkipDetector(t *testing.T) {
	stopApplier := func(o *Observation) { o.Source().Applier.Running = ThreadStopped }
	filePositions := func(o *Observation) { o.Source().AutoPosition = false }
	replaced := func(o *Observation) { o.ServerUUID = otherUUID }
	down := func(o *Observation) { *o = Observation{Failure: FailureDown} }
	skippedWhileIdle := skipProbe{executed: "P:1-7", retrieved: "P:1-8", idle: true}

	for name, c := range map[string]struct {
		probes []skipProbe
		want   string
	}{
		"skipped under load": {[]skipProbe{
			{executed: "P:1-7:9-10", retrieved: "P:1-12", owned: "P:11"},
			{executed: "P:1-7:9-20", retrieved: "P:1-22", owned: "P:21"},
		}, "P:8"},
		"skipped on an idle cluster":    {[]skipProbe{skippedWhileIdle}, "P:8"},
		"skipped, from another primary": {[]skipProbe{{executed: "X:1-7,P:1-5", retrieved: "X:1-8,P:1-5", idle: true}}, "X:8"},
		"never sent by the source": {[]skipProbe{
			{executed: "P:1-7:9-10", retrieved: "P:9-10", primary: "P:1-10"},
			{executed: "P:1-7:9-11", retrieved: "P:9-11", primary: "P:1-11"},
		}, "P:8"},
		"the finding outlasts a stop":    {[]skipProbe{skippedWhileIdle, {executed: "P:1-7", change: stopApplier}}, "P:8"},
		"the gap is filled out of order": {[]skipProbe{skippedWhileIdle, {executed: "P:1-20", retrieved: "P:1-20"}}, "P:8"},
		"the finding outlasts a crash":   {[]skipProbe{skippedWhileIdle, {change: down}}, "P:8"},

		"the server was replaced": {[]skipProbe{skippedWhileIdle, {executed: "P:1-8", change: replaced}}, ""},
		"an empty transaction on a delayed replica": {[]skipProbe{
			{executed: "P:1-7", retrieved: "P:1-12", change: delayed(time.Hour)},
			{executed: "P:1-7,X:1", retrieved: "P:1-20,X:1", change: delayed(time.Hour)},
		}, ""},
		"blocked, or delayed": {[]skipProbe{{executed: "P:1-7", retrieved: "P:1-12"}, {executed: "P:1-7", retrieved: "P:1-90"}}, ""},
		"a slow parallel worker": {[]skipProbe{
			{executed: "P:1-7:10", retrieved: "P:1-12", owned: "P:8"},
			{executed: "P:1-7:10-20", retrieved: "P:1-22", owned: "P:8"},
		}, ""},
		"a blocked worker has the last transaction": {[]skipProbe{{executed: "P:1-7", retrieved: "P:1-8", owned: "P:8", idle: true}}, ""},
		"a failed parallel worker": {[]skipProbe{
			{executed: "P:1-7:9", retrieved: "P:1-12", owned: "P:8"},
			{executed: "P:1-7:9-20", retrieved: "P:1-22", change: stopApplier},
		}, ""},
		"the primary has the same gap": {[]skipProbe{
			{executed: "P:1-7:9-10", retrieved: "P:9-10", primary: "P:1-7:9-10", idle: true},
			{executed: "P:1-7:9-11", retrieved: "P:9-11", primary: "P:1-7:9-11", idle: true},
		}, ""},
		"the primary fills its gap, and the replica lags": {[]skipProbe{
			{executed: "P:1-7:100", retrieved: "P:1-7:100", primary: "P:1-50:100", idle: true},
			{executed: "P:1-20:100", retrieved: "P:1-20:100", primary: "P:1-90:100", idle: true},
		}, ""},
		"a dump was loaded on the primary": {[]skipProbe{
			{executed: "P:1-10,X:1:9", retrieved: "P:1-10", primary: "P:1-10,X:1-9", idle: true},
			{executed: "P:1-11,X:1:9", retrieved: "P:1-11", primary: "P:1-11,X:1-9", idle: true},
		}, ""},
		"an errant transaction beside a blocked applier": {[]skipProbe{
			{executed: "P:1-7", retrieved: "P:1-12"},
			{executed: "P:1-7,X:1", retrieved: "P:1-12"},
		}, ""},
		"file positions": {[]skipProbe{{executed: "P:1-7", retrieved: "P:1-8", idle: true, change: filePositions}}, ""},
	} {
		var m Memory
		now := time.Unix(1e9, 0)
		for _, probe := range c.probes {
			obs, primary := probe.build()
			for range 60 {
				now = now.Add(time.Second)
				m.skipConditions(&obs, "", primary, now)
			}
		}

		got := strings.NewReplacer(primaryUUID, "P", otherUUID, "X").Replace(m.Skipped().GTIDs)
		if got != c.want {
			t.Errorf("%s: found %q, want %q", name, got, c.want)
		}
	}
}

func TestWorkerThatRetriesHasNotSkipped(t *testing.T) {
	var m Memory
	for second := range 600 {
		probe := skipProbe{executed: "P:1-7:9-20", retrieved: "P:1-20", owned: "P:8"}
		switch {
		case second == 0:
			probe = skipProbe{executed: "P:1-7", retrieved: "P:1-8"}
		case second%8 > 1: // it sleeps between two attempts
			probe.owned = ""
		}

		obs, primary := probe.build()
		if found := m.skipConditions(&obs, "", primary, time.Unix(int64(second), 0)); found != nil {
			t.Fatalf("after %d s: %+v", second, found)
		}
	}
}

func TestSkippedTransactionsStayWithTheirData(t *testing.T) {
	var m Memory
	obs, primary := skipProbe{executed: "P:1-7", retrieved: "P:1-8", idle: true}.build()
	for second := range 60 {
		m.skipConditions(&obs, "old", primary, clock(second))
	}

	m = RestoreMemory(obs, m.Skipped())
	obs, primary = skipProbe{executed: "P:1-9", retrieved: "P:1-9", idle: true}.build()
	for _, dataID := range []string{"", "old", "clone", "old"} {
		if dataID == "clone" {
			m.RecordDataReplaced()
		}
		if found := m.skipConditions(&obs, dataID, primary, clock(60)); (found == nil) != (dataID == "clone") {
			t.Errorf("data %q: %+v", dataID, found)
		}
	}
}
