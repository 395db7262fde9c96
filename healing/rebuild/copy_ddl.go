package rebuild

import (
	"context"
	"errors"
	"fmt"
	"time"

	"resilver/healing/clone/method"
	"resilver/healing/clone/transfer"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
)

// DDL on the donor can spoil a clone: a backup tool fails on a file that was renamed under it, or produces a clone that
// lacks a table. That is a matter of timing, and neither node's fault. So the job discards the clone and takes another.

// A job takes minClonesUnderDDL clones while DDL spoils them, and more if they are quick. The limits exist because the
// cause may really be another. The last clone's failure counts as usual.
const (
	minClonesUnderDDL = 3
	maxClonesUnderDDL = 10
	quickClonesTime   = time.Hour
)

// mayCloneAgain reports whether a job may take another clone, after it has taken some in the given time.
func mayCloneAgain(clones int, elapsed time.Duration) bool {
	return clones < minClonesUnderDDL || (clones < maxClonesUnderDDL && elapsed < quickClonesTime)
}

// errIncomplete means that a clone may lack something that the donor had.
var errIncomplete = errors.New("the clone is incomplete")

// checkCloneComplete returns an error if the clone lacks the data of one of its own tables, or an object of the
// primary's. db is the temporary mysqld that runs on the clone.
func (r *Rebuild) checkCloneComplete(ctx context.Context, db *mysql.Server) error {
	if r.staged.SelfContained {
		missing, err := db.TablesWithoutTablespace(ctx, r.staged.Changed)
		if err != nil {
			return err
		}
		if len(missing) > 0 {
			return fmt.Errorf("%w: it lacks the data of %s", errIncomplete, model.AbbreviateList(missing))
		}
	}
	return r.checkCloneSchema(ctx, db)
}

// spoiledByDDL reports whether DDL may be why a clone failed with err, so that another one is worth taking.
func (r *Rebuild) spoiledByDDL(ctx context.Context, err error) bool {
	if r.primarySchema == nil || (!errors.Is(err, errIncomplete) && !isToolFailure(err)) {
		return false
	}
	latest, fetchErr := r.fetchSchema(ctx, r.journal.Primary)
	return fetchErr == nil && r.primarySchema.DDLRanUntil(latest)
}

// isToolFailure reports whether a clone failed inside its method, for no known reason. The tools have one exit status
// for all causes. mariadb-backup can also deadlock with DDL, between two of its own connections.
func isToolFailure(err error) bool {
	fault, _ := errors.AsType[*donorError](err)
	if errors.Is(err, errInterrupted) || (fault != nil && fault.transient) {
		return false
	}

	if reported, ok := errors.AsType[*transfer.DonorError](err); ok {
		return !reported.Blameless && !method.IsRedoOverrun(reported.Text)
	}
	_, stalled := errors.AsType[*method.StallError](err)
	return stalled || errors.Is(err, method.ErrCopyFailed) || errors.Is(err, errPrepareFailed)
}
