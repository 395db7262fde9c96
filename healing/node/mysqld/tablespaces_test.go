package mysqld

import (
	"errors"
	"testing"
)

// TestLastScattered: that nobody read a dead server's tablespaces is not that
// it had none.
func TestLastScattered(t *testing.T) {
	if _, err := (&Last{}).KnownScattered(); !errors.Is(err, errNeverRead) {
		t.Errorf("got %v", err)
	}
	if own, err := (&Last{Scattered: []string{}}).KnownScattered(); err != nil || len(own) > 0 {
		t.Errorf("got %v, %v", own, err)
	}
}
