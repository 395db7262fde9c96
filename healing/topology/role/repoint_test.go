package role

import (
	"testing"

	"resilver/watchdog/state"
)

func TestUnidentifiedSourceIsRecognisedByItsAddress(t *testing.T) {
	record := &state.PrimaryRecord{Node: "db2", ServerUUID: "uuid-2"}
	var primary state.NodeView
	primary.SQLAddress = "db2:3306"
	view := state.View{Nodes: map[string]state.NodeView{"db2": primary}}

	for name, c := range map[string]struct {
		source state.SourceStatus
		want   bool
	}{
		"the primary, by another address":  {state.SourceStatus{UUID: "uuid-2", Host: "proxy", Port: 3306}, true},
		"another server":                   {state.SourceStatus{UUID: "uuid-1", Host: "db1", Port: 3306}, false},
		"unidentified, primary's address":  {state.SourceStatus{Host: "db2", Port: 3306}, true},
		"unidentified, at another address": {state.SourceStatus{Host: "db1", Port: 3306}, false},
	} {
		if got := isRecordedPrimary(&c.source, record, view); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
