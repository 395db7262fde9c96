package mysqld

import (
	"errors"
	"testing"
)

// TestUnreadTablespacesDifferFromNone: that nobody read a dead server's tablespaces is not that
// it had none.
func TestUnreadTablespacesDifferFromNone(t *testing.T) {
	if _, err := (&LastSeen{}).KnownExternalTablespaces(); !errors.Is(err, errTablespacesUnknown) {
		t.Errorf("got %v", err)
	}
	if own, err := (&LastSeen{ExternalTablespaces: []string{}}).KnownExternalTablespaces(); err != nil || len(own) > 0 {
		t.Errorf("got %v, %v", own, err)
	}
}
