package method

import (
	"errors"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
)

// TestFileErrorHintsDependOnErrorNumber checks that the server's language does not matter, and that the donor is blamed
// only if it is certainly at fault.
func TestFileErrorHintsDependOnErrorNumber(t *testing.T) {
	r := &cloneRun{method: &Clone{}}
	for number, c := range map[uint16]struct {
		cure string
		here bool
	}{
		1004: {"--from NODE", true}, 1006: {"--from NODE", true}, 1016: {"--from NODE", true}, 1026: {"that disk", true},
		1086: {"--from NODE", false}, 1021: {"free some", true}, 3873: {"free some", true},
	} {
		err := r.explainError(&mysql.MySQLError{Number: number, Message: "Kann Datei nicht erzeugen"})
		refused, is := errors.AsType[*RefusedError](err)
		if !is || !strings.Contains(refused.Hint, c.cure) || refused.RecipientAtFault() != c.here || refused.Transient() {
			t.Errorf("%d: %#v", number, err)
		}
	}
	donors := &mysql.MySQLError{Number: erCloneDonor, Message: "Clone Donor Error: 1016 : Can't open file."}
	if err := r.explainError(donors); strings.Contains(err.Error(), "temporary mysqld") {
		t.Errorf("a file of the donor's: %v", err)
	}
}

func TestCloneErrorsThatDDLMayCauseAreFailedCopies(t *testing.T) {
	const erRename = 1025
	r := &cloneRun{method: &Clone{}}
	for number, want := range map[uint16]bool{erRename: true, erFileExists: true, erOpenFile: true, erDiskFull: false} {
		if err := r.explainError(&mysql.MySQLError{Number: number}); errors.Is(err, ErrCopyFailed) != want {
			t.Errorf("%d: %v", number, err)
		}
	}
}
