package promotion

import (
	"strings"
	"testing"

	"resilver/watchdog/model"
)

func TestUntestedLoginIsNoFailure(t *testing.T) {
	c := &Candidate{Node: Node{Name: "db3"}}
	c.NoteLogin("db2", model.LoginUntested)

	if c.LoginFailed.Reason != "" || !strings.Contains(c.LoginUntested.Reason, "db2 to db3 is untested") {
		t.Errorf("failed: %+v; untested: %+v", c.LoginFailed, c.LoginUntested)
	}
}
