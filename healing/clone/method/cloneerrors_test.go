package method

import (
	"errors"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
)

// TestHintsOfFiles: they go by the number, in whatever language the server speaks, and
// blame the donor only for what is surely its own.
func TestHintsOfFiles(t *testing.T) {
	r := &cloneRun{c: &Clone{}}
	for number, c := range map[uint16]struct {
		cure string
		here bool
	}{
		1004: {"--from NODE", true}, 1006: {"--from NODE", true}, 1016: {"--from NODE", true}, 1026: {"that disk", true},
		1086: {"--from NODE", false}, 1021: {"free some", true}, 3873: {"free some", true},
	} {
		err := r.explain(&mysql.MySQLError{Number: number, Message: "Kann Datei nicht erzeugen"})
		refused, is := errors.AsType[*RefusedError](err)
		if !is || !strings.Contains(refused.Hint, c.cure) || refused.RecipientAtFault() != c.here || refused.Transient() {
			t.Errorf("%d: %#v", number, err)
		}
	}
	donors := &mysql.MySQLError{Number: erCloneDonor, Message: "Clone Donor Error: 1016 : Can't open file."}
	if err := r.explain(donors); strings.Contains(err.Error(), "temporary mysqld") {
		t.Errorf("a file of the donor's: %v", err)
	}
}
