package mysqld

import (
	"errors"
	"testing"
)

// TestLastScattered: that nobody read a dead server's tablespaces is not that
// it had none.
func TestLastScattered(t *testing.T) {
	if _, err := (&LastSeen{}).KnownExternalTablespaces(); !errors.Is(err, errNeverRead) {
		t.Errorf("got %v", err)
	}
	if own, err := (&LastSeen{ExternalTablespaces: []string{}}).KnownExternalTablespaces(); err != nil || len(own) > 0 {
		t.Errorf("got %v, %v", own, err)
	}
}
