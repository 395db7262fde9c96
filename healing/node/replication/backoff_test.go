package replication

import (
	"errors"
	"testing"
	"time"
)

// The clock advances while a plan is made, which it does not in the simulation.
func TestNewPrimaryRecordEndsEveryPauseAtOnce(t *testing.T) {
	planned := time.Now().Add(-time.Second)
	b := backoff{failures: map[Step]failure{}}
	step := Step{Kind: ChangeSource}
	b.note(step, errors.New("the source is down"), planned)

	if postponed := b.postponed(planned, cause{}); postponed[step] == nil {
		t.Error("a step that has just failed is not postponed")
	}
	if postponed := b.postponed(planned, cause{epoch: 2}); len(postponed) > 0 {
		t.Errorf("still postponed under a new record: %v", postponed)
	}
}
