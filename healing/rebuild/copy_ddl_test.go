package rebuild

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"resilver/healing/clone/inventory"
	"resilver/healing/clone/method"
	"resilver/healing/clone/transfer"
	"resilver/watchdog/model"
)

// schemaPeer answers every request for a schema with the same snapshot.
type schemaPeer struct {
	model.Peers
	snapshot model.SchemaSnapshot
}

func (p schemaPeer) Structure(context.Context, string) (model.SchemaSnapshot, error) {
	return p.snapshot, nil
}

func TestOnlyFailuresThatDDLExplainsLeadToAnotherClone(t *testing.T) {
	toolFailure := &transfer.DonorError{Text: "mariadb-backup: exit status 1"}
	for name, c := range map[string]struct {
		err         error
		ddlExplains bool
	}{
		"the donor's tool fails": {&donorError{err: toolFailure}, true},
		"the extractor fails":    {method.ErrCopyFailed, true},
		"a file is missing":      {fmt.Errorf("%w: %w", errPrepareFailed, inventory.ErrMismatch), true},
		"a table lacks its data": {errIncomplete, true},
		"the tool deadlocks":     {&donorError{err: &method.StallError{}}, true},
		"the donor is locked":    {&donorError{err: &method.StallError{}, transient: true}, false},
		"the redo log overruns":  {&transfer.DonorError{Text: "try increasing innodb_log_file_size"}, false},
		"the lease is lost":      {&transfer.DonorError{Text: "stale", Blameless: true}, false},
		"the stream breaks off":  {outcomef(errInterrupted, "%w", toolFailure), false},
		"the disk is full":       {errors.New("no space left on device"), false},
	} {
		for _, statements := range []uint64{0, 1} {
			r := newRebuildWithLease(t, &fakeCluster{})
			r.primarySchema = &model.SchemaSnapshot{DDLCount: 7}
			r.opts.Peers = schemaPeer{snapshot: model.SchemaSnapshot{DDLCount: 7 + statements}}
			if got := r.spoiledByDDL(t.Context(), c.err); got != (c.ddlExplains && statements > 0) {
				t.Errorf("%s after %d DDL statements: another clone is taken: %t", name, statements, got)
			}
		}
	}
}
